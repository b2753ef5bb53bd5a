"""Two clients use Milvus at random while processes are killed. Rows, segments and files must then match a model."""
import re
import time
import traceback
from collections import namedtuple
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from pymilvus import utility
from pymilvus.client.types import LoadState

from . import setups
from .doctor import Doctor
from .model_client import TIMEOUT, Client
from .model_faults import OF_CLUSTER, OF_STANDALONE, Faults
from .model_idle import idle_problems, unflushed
from .model_plan import CLIENTS, plan
from .model_rows import AUTO_COMPACTION, TTL
from .model_run import Run
from .objects import Bucket
from .slow_bucket import SlowBucket

# `patience` is the deadline of each wait, in seconds.
Part = namedtuple("Part", "faults patience small_collections bucket", defaults=[0, Bucket])
PARTS = {
    "model": Part(OF_STANDALONE, 180),
    "model-cluster": Part(OF_CLUSTER, 300),
    "model-control": Part(OF_STANDALONE, 180),
    "model-cluster-control": Part(OF_CLUSTER, 300),
    "model-collections": Part(OF_STANDALONE, 900, small_collections=200),
    "model-slow-store": Part(OF_STANDALONE, 900, bucket=SlowBucket),
}
# Collections that are flushed or loaded at a time in the final checks.
PARALLEL = 10


def execute(run, clients, plans):
    faults = Faults(run)

    def work(client, steps):
        for number, step in enumerate(steps, 1000 * (client.number + 1)):
            run.log(f"step {number}: {step}")
            if step.collection:
                client.execute(number, step)
            else:
                faults.request(step.operation)

    with ThreadPoolExecutor() as pool:
        running = [pool.submit(work, *each) for each in zip(clients, plans)]
        try:
            while running:
                faults.serve()
                run.check_processes()
                for done in [each for each in running if each.done()]:
                    running.remove(done)
                    done.result()
        except BaseException:
            run.aborted.set()
            raise


def settle(run, find_problems):
    """Waits until there are no problems, and reports those that remain at the deadline."""
    deadline, last = time.monotonic() + run.patience, None
    while (problems := run.retry(find_problems, run)) and time.monotonic() < deadline:
        if len(problems) != last:
            run.log(f"waiting for {len(problems)} conditions: {problems[-1]}")
        last = len(problems)
        run.check_processes()
        time.sleep(1 + len(run.models) / 20)
    run.report(problems)


def for_all_collections(run, function):
    run.log(f"{function.__name__} of all collections")
    with ThreadPoolExecutor(PARALLEL) as pool:
        list(pool.map(function, run.models.values()))


def has_outdated_properties(run, model):
    """RootCoord 2.3.5 loses a collection's last alteration when it restarts."""
    served = run.retry(model.collection.describe, TIMEOUT)["properties"]
    defaults = {TTL: 0, AUTO_COMPACTION: "true"}.items()
    return any(str(served.get(key, value)) != str(model.properties.get(key, value)) for key, value in defaults)


def doctor_problems(run, doctor, client):
    """The doctor must report only the properties that RootCoord has lost, and nothing once they are set again."""
    outdated = [model for model in run.models.values() if has_outdated_properties(run, model)]
    if outdated:
        report = doctor.run()
        run.log(f"RootCoord has outdated properties for {[model.name for model in outdated]}; the doctor: {report}")
        names = {str(name) for model in outdated for name in (model.name, model.id)}
        if not report.findings:
            yield "the doctor misses outdated properties"
        for finding in report.findings:
            is_true = all(names & set(re.findall(r"\w+", example)) for example in finding["examples"])
            if finding["check"] != "properties-differ" or not is_true:
                yield f"the doctor reports {finding['check']}: {finding['examples']}"
        for model in outdated:
            client.alter(model, dict(model.properties))
    report = doctor.run()
    if not report.has_only({}):
        yield f"the doctor is not silent: {report}"


def check(run, clients, binary):
    def comparison(model):
        # A loaded collection is read as it is, and then again from its files.
        is_released = run.retry(utility.load_state, model.name, timeout=TIMEOUT) == LoadState.NotLoad
        for _ in range(1 if is_released else 2):
            for number in model.rows:
                clients[number].compare(model)
            clients[0].release(model)

    run.await_imports()
    # Without a flush, so segments must be sealed by their age.
    settle(run, unflushed)
    # Garbage collection waits for checkpoints, which data nodes otherwise report once a minute.
    for_all_collections(run, clients[0].flush)
    settle(run, idle_problems)
    for_all_collections(run, comparison)
    objects = run.milvus.objects
    doctor = Doctor(binary, run.store, objects, [f"--object-store={objects.url}"] if run.is_control else [])
    run.report(doctor_problems(run, doctor, clients[0]))
    run.check_processes()


def run_part(name, options, folder):
    """Returns the problems."""
    part, setup = PARTS[name], setups.SETUPS[name]
    plans = plan(options.seed, part.faults, part.small_collections)
    print(f"{name}: seed {options.seed}, {sum(map(len, plans))} steps on {setup.told}", flush=True)

    def use(store, milvus):
        run = Run(store, milvus, options.seed, part.patience, is_control=not setup.is_datacoord)
        clients = [Client(run, number) for number in range(CLIENTS)]
        try:
            execute(run, clients, plans)
            check(run, clients, options.quorate)
        except Exception as error:
            traceback.print_exc()
            run.report([f"the run was aborted: {error}"])
        if run.problems:
            print(Path(run.log_file).read_text(), end="")
            print(f"to repeat these steps: make milvus-test ONLY={name} SEED={options.seed}", flush=True)
        else:
            rows = [row for model in run.models.values() for own in model.rows.values() for row in own.values()]
            uncertain = sum(len(row.versions) > 1 for row in rows)
            print(f"{len(rows)} keys in {len(run.models)} collections match; {uncertain} had an unknown outcome")
        return [f"{name}, seed {options.seed}: {problem}" for problem in dict.fromkeys(run.problems)]

    return setups.run(name + setups.S3, options, folder, use, bucket=part.bucket)
