"""Sends the recorded calls of a Milvus to an empty store, and compares every field of every answer and every event.

The recording has compressed JSON lines: requests with their responses, and watches with their events. The requests go to
the members in turn.

Revisions count from the store's at the beginning, and leases are known by who was granted which. Ids of cluster and
members and terms are not compared.
"""
import gzip
import itertools
import json
import queue
import threading

import grpc
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory

PACKAGES = ("authpb", "mvccpb", "etcdserverpb")
REVISIONS = ("revision", "create_revision", "mod_revision", "start_revision", "compact_revision")
LEASES = ("lease", "ID")
OWN = ("cluster_id", "member_id", "raft_term")
# Seconds that an answer or an event may take.
PATIENCE = 30
# Seconds between two renewals of a lease; Milvus asks for 30 s.
RENEWAL = 5
SHOWN = 10


class Protocol:
    """etcd's methods, by a descriptor set."""

    def __init__(self, path):
        with open(path, "rb") as file:
            files = descriptor_pb2.FileDescriptorSet.FromString(file.read()).file
        self.pool = descriptor_pool.DescriptorPool()
        for file in files:
            if file.package in PACKAGES:
                self.pool.AddSerializedFile(file.SerializeToString())

    def message(self, descriptor):
        if hasattr(message_factory, "GetMessageClass"):
            return message_factory.GetMessageClass(descriptor)
        return message_factory.MessageFactory(self.pool).GetPrototype(descriptor)

    def method(self, name):
        """Path and classes of `Service/Method`."""
        service, method = name.split("/")
        found = self.pool.FindServiceByName("etcdserverpb." + service).methods_by_name[method]
        return "/etcdserverpb." + name, self.message(found.input_type), self.message(found.output_type)


def changed(value, change, name=None):
    """JSON with every named value changed; what becomes None goes."""
    if isinstance(value, dict):
        parts = {key: changed(part, change, key) for key, part in value.items()}
        return {key: part for key, part in parts.items() if part is not None}
    if isinstance(value, list):
        return [changed(part, change, name) for part in value]
    return change(name, value)


class Store:
    """The store under test, spoken to in the numbers of the recording."""

    def __init__(self, protocol, endpoints):
        self.protocol = protocol
        options = [("grpc.max_receive_message_length", -1)]
        channels = [grpc.insecure_channel(endpoint, options=options) for endpoint in endpoints]
        self.channels = itertools.cycle(channels)
        self.offset = 0
        self.leases = {}  # recorded to granted

    def request(self, message):
        def change(name, value):
            if name in REVISIONS:
                return int(value) + self.offset
            return self.leases.get(str(value), value) if name in LEASES else value

        return changed(message, change)

    def answer(self, message):
        recorded = {granted: lease for lease, granted in self.leases.items()}

        def change(name, value):
            if name in OWN:
                return None
            if name in REVISIONS:
                return int(value) - self.offset
            return recorded.get(str(value), value) if name in LEASES else value

        return changed(message, change)

    def call(self, name, request, channel=None):
        """An answer as it came, in JSON."""
        path, asked, answered = self.protocol.method(name)
        method = (channel or next(self.channels)).unary_unary(
            path, request_serializer=asked.SerializeToString, response_deserializer=answered.FromString
        )
        answer = method(json_format.ParseDict(request, asked()), timeout=PATIENCE)
        return json_format.MessageToDict(answer, preserving_proto_field_name=True)

    def stream(self, name, requests):
        """Answers to messages from a queue, in JSON."""
        path, asked, answered = self.protocol.method(name)
        method = next(self.channels).stream_stream(
            path, request_serializer=asked.SerializeToString, response_deserializer=answered.FromString
        )
        messages = (json_format.ParseDict(request, asked()) for request in iter(requests.get, None))
        for answer in method(messages):
            yield json_format.MessageToDict(answer, preserving_proto_field_name=True)


class Watch:
    """A recorded watch, created again; its answers are read in the background."""

    def __init__(self, store, recorded):
        self.store, self.recorded = store, recorded
        self.requests, self.answers = queue.Queue(), queue.Queue()
        self.requests.put({"create_request": store.request(recorded["create"])})
        threading.Thread(target=self.read, daemon=True).start()
        created = self.answers.get(timeout=PATIENCE)
        if not created.get("created") or created.get("canceled"):
            raise ValueError(f"not created: {created}")

    def read(self):
        try:
            for answer in self.store.stream("Watch/Watch", self.requests):
                self.answers.put(answer)
        except grpc.RpcError as error:
            self.answers.put({"error": error.details()})

    def events(self, until):
        """All events up to a revision: as many as were recorded, and what else comes before the watch is cancelled."""
        wanted, events, cancelled = len(self.expected(until)), [], False
        while not cancelled:
            if len(events) >= wanted:
                self.requests.put({"cancel_request": {"watch_id": 0}})
                wanted = float("inf")
            try:
                answer = self.answers.get(timeout=PATIENCE)
            except queue.Empty:
                break
            events += answer.get("events", [])
            cancelled = answer.get("canceled") or "error" in answer
        self.requests.put(None)
        return up_to(self.store.answer(events), until)

    def expected(self, until):
        return up_to(changed(self.recorded["events"], recorded_value), until)


def up_to(events, revision):
    return [event for event in events if event["kv"]["mod_revision"] <= revision]


def recorded_value(name, value):
    if name in OWN:
        return None
    return int(value) if name in REVISIONS else value


class Replay:
    def __init__(self, store):
        self.store = store
        self.passed = self.failed = 0

    def check(self, what, wanted, got):
        if wanted == got:
            self.passed += 1
            return
        self.failed += 1
        if isinstance(wanted, list) and isinstance(got, list):
            equal = len(list(itertools.takewhile(lambda pair: pair[0] == pair[1], zip(wanted, got))))
            what, wanted, got = f"from number {equal} on, {what}", wanted[equal:], got[equal:]
        if self.failed <= SHOWN:
            print(f"different: {what[:300]}\n  recorded  {json.dumps(wanted)[:600]}\n  answered  {json.dumps(got)[:600]}")

    def call(self, number, recorded):
        name, request = recorded["m"], self.store.request(recorded["req"])
        what = f"call {number}, {name} {json.dumps(recorded['req'])}"
        channel = next(self.store.channels)
        try:
            if request.get("serializable"):
                # A member answers this from its own state, so first make it apply everything.
                self.store.call(name, {**request, "serializable": False}, channel)
            answer = self.store.call(name, request, channel)
        except grpc.RpcError as error:
            self.check(what, recorded["resp"], f"{error.code().name}: {error.details()}")
            return
        if name == "Lease/LeaseGrant":
            self.store.leases[recorded["resp"]["ID"]] = answer["ID"]
        self.check(what, changed(recorded["resp"], recorded_value), self.store.answer(answer))

    def run(self, calls):
        watches = []
        for number, recorded in enumerate(calls):
            if recorded["m"] != "Watch":
                self.call(number, recorded)
                continue
            try:
                watches.append(Watch(self.store, recorded))
            except (ValueError, queue.Empty) as error:
                self.check(f"watch {json.dumps(recorded['create'])}", "created", str(error))
        newest = max(recorded["rev"] for recorded in calls)
        for watch in watches:
            until = watch.recorded["last"] or newest
            what = f"events of {json.dumps(watch.recorded['create'])}"
            self.check(what, watch.expected(until), watch.events(until))


def keep_alive(store, ended):
    """Renews what was granted until the end."""
    requests = queue.Queue()

    def renew():
        while not ended.wait(RENEWAL):
            for lease in list(store.leases.values()):
                requests.put({"ID": lease})
        requests.put(None)

    threading.Thread(target=renew, daemon=True).start()
    for _ in store.stream("Lease/LeaseKeepAlive", requests):
        pass


def replay(descriptors, recording, endpoints):
    """Returns the finished `Replay`."""
    with gzip.open(recording, "rt") as lines:
        calls = [json.loads(line) for line in lines]
    store = Store(Protocol(descriptors), endpoints)
    first = store.call("KV/Range", {"key": "AA==", "range_end": "AA==", "limit": 1})
    assert not first.get("kvs"), "the store is not empty"
    store.offset = int(first["header"]["revision"]) - 1
    ended = threading.Event()
    threading.Thread(target=keep_alive, args=(store, ended), daemon=True).start()
    result = Replay(store)
    result.run(calls)
    ended.set()
    for lease in store.leases.values():
        store.call("Lease/LeaseRevoke", {"ID": lease})
    return result
