"""The steps of the model test. They depend only on the seed, and every seed has every kind of step."""
import random
from collections import namedtuple

from .model_rows import AUTO_COMPACTION, LONG_TTL, SHORT_TTL, TTL

CLIENTS = 2
SHARED, DEFAULT = "shared", "_default"
INDEXES = {"IVF_FLAT": {"nlist": 4}, "IVF_SQ8": {"nlist": 4}, "HNSW": {"M": 4, "efConstruction": 8}}
# Ranges of rows per request. Milvus builds index files from 1,024 rows on.
FEW, MANY = (20, 400), (1100, 1500)


class Step(namedtuple("Step", "operation collection arguments")):
    """`operation` is a method of `Client`, or, without a collection, of `Faults`."""

    def __str__(self):
        return " ".join(str(each) for each in (self.operation, self.collection, *self.arguments) if each is not None)


class Planner:
    """A sequence is a list of tuples, each with an operation and its arguments."""

    def __init__(self, seed):
        self.random = random.Random(seed)

    def interleave(self, *sequences):
        """Shuffles sequences into one, and keeps the order within each."""
        turns = [iterator for each in sequences for iterator in [iter(each)] * len(each)]
        self.random.shuffle(turns)
        return [next(each) for each in turns]

    def write(self, operation, rows=FEW, partition=DEFAULT):
        return (operation, partition, self.random.randint(*rows))

    def changes(self, partition=DEFAULT):
        return self.interleave(*([self.write(each, FEW, partition)] for each in ("insert", "upsert", "delete")))

    def index(self):
        return self.random.choice(list(INDEXES))

    def partition(self, name, last_write):
        last = self.write(last_write, FEW, name)
        return [("create_partition", name), self.write("insert", FEW, name), ("drop_partition", name, last)]

    def shared(self, client):
        """Both clients fill one channel with several segments' worth of rows."""
        return [
            ("create_collection", 1, self.index(), {}),
            self.write("insert", MANY),
            *self.interleave(
                [self.write("insert", MANY), self.write("insert", MANY), ("flush",), ("compact",)],
                [*self.changes(), ("compare",), *self.changes()],
                [("replace_index", self.index())] if client else [self.write("bulk_insert", MANY)],
                self.partition(f"partition{client}", "start_bulk_insert" if client else "upsert"),
            ),
        ]

    def altered(self, first_ttl, second_ttl):
        pause = [("alter", {AUTO_COMPACTION: value}) for value in ("false", "true")]
        return [
            ("create_collection", 2, self.index(), {TTL: first_ttl} if first_ttl else {}),
            self.write("insert"),
            *self.interleave(
                [("alter", {TTL: second_ttl}), *self.changes(), ("compare",)],
                self.random.choice([pause, []]),
                [("create_partition", "kept"), self.write("insert", FEW, "kept")],
            ),
        ]

    def dropped(self):
        return [
            ("create_collection", self.random.randint(1, 2), self.index(), {}),
            self.write("insert", MANY),
            *self.interleave([("flush",), ("compact",)], [("alter", {AUTO_COMPACTION: "false"})]),
            *self.changes(),
            ("drop_collection", self.write("upsert")),
        ]

    def fragments(self):
        """Leaves small segments that only an automatic compaction will merge."""
        return [("create_partition", "last"), *[self.write("insert", FEW, "last"), ("flush",)] * 3]

    def small(self):
        last = self.random.choice([("alter", {TTL: SHORT_TTL}), self.write("upsert"), self.write("delete")])
        return [("create_collection", 1, self.index(), {}), self.write("insert"), last]


def plan(seed, faults, small_collections):
    """Returns each client's steps. `faults` are groups of faults: the groups keep their order, and each is shuffled."""
    planner = Planner(seed)
    ttls = planner.interleave([(SHORT_TTL, LONG_TTL)], [(planner.random.choice([None, LONG_TTL]), SHORT_TTL)])
    plans = []
    for client in range(CLIENTS):
        uses = {
            SHARED: planner.shared(client),
            f"altered{client}": planner.altered(*ttls[client]),
            f"dropped{client}": planner.dropped(),
            **{f"small{number}": planner.small() for number in range(client, small_collections, CLIENTS)},
        }
        sequences = [[Step(operation, name, rest) for operation, *rest in use] for name, use in uses.items()]
        plans.append(planner.interleave(*sequences))
    breaks = [Step(name, None, []) for group in faults for name in planner.random.sample(group, len(group))]
    # Faults begin when there is something to lose.
    calm = len(plans[0]) // 2
    plans[0][calm:] = planner.interleave(plans[0][calm:], breaks)
    # The background loops must still work after the last fault.
    plans[0] += [Step(operation, SHARED, rest) for operation, *rest in planner.fragments()]
    return plans
