"""What the threads of a model test share: the models, the log of steps and the problems."""
import threading
import time

from pymilvus import BulkInsertState, utility

from .model_client import TIMEOUT

FINISHED = (BulkInsertState.ImportCompleted, BulkInsertState.ImportFailed, BulkInsertState.ImportFailedAndCleaned)


class Aborted(Exception):
    """The run cannot continue."""


class Run:
    def __init__(self, store, milvus, seed, patience, is_control):
        self.store, self.milvus, self.seed = store, milvus, seed
        self.patience, self.is_control = patience, is_control
        # The live collections, by name.
        self.models = {}
        self.problems = []
        self.aborted = threading.Event()
        # Held to start a bulk insert, or to keep one from starting.
        self.importing = threading.Lock()
        self.log_file = f"{store.folder}/steps.log"

    def log(self, line):
        with open(self.log_file, "a") as file:
            file.write(f"{time.strftime('%T')} {line}\n")

    def report(self, problems):
        for problem in problems:
            self.log(f"PROBLEM {problem}")
            self.problems.append(problem)

    def retry(self, function, *arguments, **options):
        """Calls a function until it succeeds. Any request can fail during a fault, but none may keep failing."""
        deadline, last = time.monotonic() + self.patience, None
        while not self.aborted.is_set():
            try:
                return function(*arguments, **options)
            except Aborted:
                raise
            except Exception as error:
                message = f"{function.__name__}: {' '.join(str(error).split())[:300]}"
                if time.monotonic() > deadline:
                    raise Aborted(f"no success in {self.patience} s: {message}") from error
                if message != last:
                    self.log(f"  retrying {message}")
                last = message
            time.sleep(0.5)
        raise Aborted("another thread failed")

    def await_import(self, task):
        def import_state():
            found = utility.get_bulk_insert_state(task, TIMEOUT)
            if found.state not in FINISHED:
                raise RuntimeError(f"bulk insert {task} is in the state {found.state_name}")
            return found

        return self.retry(import_state)

    def await_imports(self):
        for task in self.retry(utility.list_bulk_insert_tasks, timeout=TIMEOUT):
            self.await_import(task.task_id)

    def check_processes(self):
        for process in [*self.store.members, *self.milvus.processes]:
            if process.has_ended():
                raise Aborted(f"a process exited; its log is {process.log}")
