"""Sends the recorded calls to a DataCoord to an empty cluster that takes its place, and compares every answer.

A recording has compressed JSON lines: calls to the DataCoord with their answers, and the orders that it gave.

Stand-ins for the other parts of the Milvus give the cluster what it asks for. An order must come where it was recorded;
the calls after it are what the other parts made of it. What may be different, and why, is in rules.py.
"""
import json
import time
from collections import Counter

import grpc

from .answers import Reader, differences
from .ids import COMPACTED, Ids
from .milvus import KEYS, PATIENCE, Milvus, data_of, logs_of, rows_in, time_of
from .rules import reason

# Seconds until the cluster must have done what the real DataCoord had. It is halved with each difference.
BACKGROUND = 20
LOOK = 0.05
SHOWN = 10
# Data nodes say that they have read their channels further than they had, in RootCoord's timestamps. The cluster counts
# the time since RootCoord's last answer, so its grants may end later than the recorded ones.
FURTHER = 5000 << 18
SEALED = "the player seals what was full: the real DataCoord had another rule"


class Replay:
    def __init__(self, protocol, recorded, store):
        self.protocol, self.recorded = protocol, recorded
        self.ids = Ids(recorded)
        self.old = Reader(self.ids.name, self.ids.origins)
        self.new = Reader(self.ids.name_here, self.ids.origins_here)
        self.milvus = Milvus(protocol, recorded, self.ids, grpc.insecure_channel(store))
        # The cluster's segments that a flush has sealed, and the number of deleted rows by collection.
        self.sealed, self.deleted = set(), Counter()
        self.equal = self.excused = self.failed = 0
        self.reasons = Counter()
        self.patience = BACKGROUND

    def find_cluster(self):
        """Connects as Milvus does: by the address in a key."""
        key, deadline = KEYS + "session/datacoord", time.monotonic() + PATIENCE
        while not self.milvus.read(key):
            if time.monotonic() > deadline:
                raise TimeoutError(f"no DataCoord after {PATIENCE} s; is quorate.milvus.rootPath set?")
            time.sleep(LOOK)
        self.cluster = grpc.insecure_channel(json.loads(self.milvus.read(key)[key])["Address"])

    def run(self):
        for number, call in enumerate(self.recorded, 1):
            service, method = call["m"].split("/")
            if service == "DataCoord":
                self.keep_time(call)
                found = self.compare(call)
            elif service != "RootCoord":
                found = self.until(getattr(self, method), call["req"])
            else:
                continue
            self.judge(f"line {number}, {call['m']} {json.dumps(call['req'])}", found)

    def judge(self, what, found):
        """Counts a call with what is different in its answer."""
        reasons = set(map(reason, found))
        if None not in reasons:
            self.equal += not reasons
            self.excused += bool(reasons)
            self.reasons.update(reasons)
            return
        self.failed += 1
        self.patience /= 2
        if self.failed > SHOWN:
            return
        print(f"different: {what[:300]}")
        for each in found:
            if not reason(each):
                recorded, answered = (json.dumps(value)[:300] for value in (each.recorded, each.answered))
                print(f"  {'.'.join(each.path)}\n    recorded  {recorded}\n    answered  {answered}")

    def until(self, look, *values):
        """Looks again until there is a reason for all that is different. Returns what is left."""
        deadline = time.monotonic() + self.patience
        while True:
            found = list(look(*values))
            if all(map(reason, found)) or time.monotonic() > deadline:
                return found
            time.sleep(LOOK)

    # Calls to the DataCoord

    def keep_time(self, call):
        """Sets RootCoord's clock to the time of a call."""
        self.milvus.now = max(self.milvus.now, time_of(call))
        for tick in call["req"].get("msgs", []):
            tick["timestamp"] = int(tick["timestamp"]) + FURTHER

    def compare(self, call):
        """What is different in the answer. Answers to questions may depend on work in the background."""
        method = call["m"].partition("/")[2]
        if method.startswith(("Get", "Describe")):
            return self.until(self.ask, call)
        found = list(self.ask(call))
        self.deleted[call["req"].get("collectionID")] += rows_in(logs_of(call["req"].get("deltalogs", [])))
        if method == "WatchChannels":
            found += self.until(self.WatchChannels, call["req"])
        if method == "Flush":
            self.sealed.update(id for segment in call["resp"].get("segmentIDs", []) for id in self.ids.here(segment))
        return found

    def ask(self, call):
        answered = self.send(call["m"], call["req"])
        if call["m"] == "DataCoord/AssignSegmentID" and not self.assign(call["resp"], answered):
            answered = self.send(call["m"], call["req"])
            self.assign(call["resp"], answered)
        return self.differences(call["m"], call["req"], call["resp"], answered)

    def differences(self, method, request, recorded, answered):
        about = (method, request, self.deleted[request.get("collectionID")])
        return differences(about, self.old.read(recorded), self.new.read(answered), self.ids)

    def send(self, method, request):
        """The answer. What the cluster can't do yet is repeated, as by all parts of a Milvus."""
        deadline = time.monotonic() + PATIENCE
        while True:
            try:
                return self.protocol.call(self.cluster, method, self.ids.request(request), PATIENCE)
            except grpc.RpcError as error:
                if error.code() != grpc.StatusCode.UNAVAILABLE or time.monotonic() > deadline:
                    return {"grpc": f"{error.code().name}: {error.details()}"}
            time.sleep(LOOK)

    def assign(self, recorded, answered):
        """Notes which segments stand for the recorded ones. False: one was full for the real DataCoord."""
        pairs = zip(recorded.get("segIDAssignments", []), answered.get("segIDAssignments", []))
        full = {new["segID"]: new for old, new in pairs if not self.ids.assign(old["segID"], new["segID"])}
        for segment, new in full.items():
            self.seal(new["collectionID"], {segment})
        return not full

    def seal(self, collection, segments):
        self.send("DataCoord/Flush", {"collectionID": collection, "segmentIDs": sorted(segments)})
        self.sealed |= segments
        self.reasons[SEALED] += 1

    # Orders that the real DataCoord gave. Each function returns what is missing.

    def WatchChannels(self, request):
        missing = set(request.get("channelNames", [])) - self.milvus.watched
        return self.missing("WatchChannels", request, missing)

    def FlushSegments(self, request):
        segments = {id for segment in request["segmentIDs"] for id in self.ids.here(segment)}
        if not segments <= self.sealed:
            self.seal(request["collectionID"], segments - self.sealed)
        return self.missing("FlushSegments", request, segments - self.milvus.flushed)

    def FlushChannels(self, request):
        told, flush_ts = self.milvus.channels, int(request["flush_ts"])
        missing = [channel for channel in request["channels"] if told.get(channel, 0) < flush_ts]
        return self.missing("FlushChannels", request, missing)

    def CreateJob(self, request):
        segment, field = data_of(request)
        # Of what is compacted, the cluster has other segments.
        is_due = not self.ids.name(segment).endswith(COMPACTED)
        is_missing = is_due and (self.ids.place[segment], field) not in self.milvus.builds
        return self.missing("CreateJob", request, [field] if is_missing else [])

    def SyncSegments(self, request):
        self.ids.replaced.update(request["compacted_from"])
        return []

    def Import(self, request):
        return self.same("Import", request)

    def AddImportSegment(self, request):
        return self.same("AddImportSegment", request)

    def missing(self, method, request, names):
        return self.differences(method, request, dict.fromkeys(names, "ordered"), {})

    def same(self, method, request):
        told = self.milvus.requests.get(method, {})
        return self.differences(method, request, request, {**told, "base": None})
