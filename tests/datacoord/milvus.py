"""The parts of a Milvus that call its DataCoord and are called by it: RootCoord, a data node and an index node.

They do at once what they are ordered to do, and tell of it as they did when the calls were recorded.
"""
import base64
import itertools
import json
import re
import threading
import time
from concurrent import futures

import grpc

# The ServerID of all parts, and the beginnings of their keys.
SERVER_ID = 2
KEYS = "by-dev/meta/"
WATCHES = f"{KEYS}channelwatch/{SERVER_ID}/"
# The first id that RootCoord gives out for segments and logs of compactions.
FIRST_ID = 500000000000000000
# Seconds that the cluster may take for a call.
PATIENCE = 30
# Seconds between two looks at the keys by which channels are ordered.
LOOK = 0.05
# No timestamp of a recording is so late; odd ones are.
NEVER = 1 << 60
# 5 s, as a timestamp.
EARLIER = 5000 << 18
DONE = {"ToWatch": "WatchSuccess", "ToRelease": "ReleaseSuccess"}
# How compactions stand, in numbers of Milvus 2.3.
EXECUTING, COMPLETED = 1, 2


class Milvus(grpc.GenericRpcHandler):
    """Keeps its metadata in the cluster whose etcd port is `store`."""

    def __init__(self, protocol, recorded, ids, store):
        self.protocol, self.ids, self.store = protocol, ids, store
        self.lock = threading.Lock()
        self.new_ids = itertools.count(FIRST_ID)
        # The time of the recording, and the last one that RootCoord has told. At first it tells an earlier one: an earlier
        # leader may have granted rows for some seconds, and data nodes wait until these are over.
        self.now, self.told = next(filter(None, map(time_of, recorded))) - EARLIER, 0
        # Channels that the data node has taken.
        self.watched = set()
        # What was ordered: to flush segments, and channels up to a timestamp; builds by segment and field; the rest.
        self.flushed, self.channels, self.builds, self.requests = set(), {}, {}, {}
        # Compactions and builds that were not dropped.
        self.plans, self.jobs = {}, {}
        # Recorded answers of RootCoord by method and collection, of the data node by method, and ends of builds.
        self.known, self.answers, self.built = {}, {}, {}
        # Whether compactions end before the recording does.
        self.completes = False
        for call in recorded:
            service, method = call["m"].split("/")
            if service == "RootCoord":
                self.known[method, call["req"]["collectionID"]] = call["resp"]
            elif service == "DataNode":
                self.answers[method] = call.get("resp")
                self.completes |= method == "SyncSegments"
            elif service == "IndexNode":
                segment, field = data_of(call["req"])
                self.built.setdefault((ids.name(segment), field), call["resp"])

    def start(self):
        """Begins to serve, and lets the cluster know where."""
        # It ends when nobody refers to it.
        self.server = grpc.server(futures.ThreadPoolExecutor(8))
        self.server.add_generic_rpc_handlers([self])
        names = ["rootcoord", f"datanode-{SERVER_ID}", f"indexnode-{SERVER_ID}"]
        ports = [self.server.add_insecure_port("127.0.0.1:0") for _ in names]
        self.server.start()
        for name, port in zip(names, ports):
            session = {"ServerID": SERVER_ID, "Address": f"127.0.0.1:{port}", "Version": "2.3.5"}
            self.put(f"{KEYS}session/{name}", json.dumps(session).encode())
        self.stopped = threading.Event()
        self.follower = threading.Thread(target=self.follow_channels, daemon=True)
        self.follower.start()

    def stop(self):
        self.stopped.set()
        self.follower.join()
        self.server.stop(None)

    def put(self, key, value):
        request = {"key": encode(key.encode()), "value": encode(value)}
        self.protocol.call(self.store, "KV/Put", request, PATIENCE)

    def read(self, prefix):
        """The values of all keys that begin so."""
        end = prefix[:-1] + chr(ord(prefix[-1]) + 1)
        request = {"key": encode(prefix.encode()), "range_end": encode(end.encode())}
        found = self.protocol.call(self.store, "KV/Range", request, PATIENCE)
        return {base64.b64decode(kv["key"]).decode(): base64.b64decode(kv["value"]) for kv in found.get("kvs", [])}

    def follow_channels(self):
        """Takes and gives back channels as ordered."""
        order = self.protocol.types("DataNode/CheckChannelOperationProgress")[0]
        states = order.DESCRIPTOR.fields_by_name["state"].enum_type
        while not self.stopped.is_set():
            for key, value in self.read(WATCHES).items():
                watch = order.FromString(value)
                done = DONE.get(states.values_by_number[watch.state].name)
                if done:
                    watch.state = states.values_by_name[done].number
                    self.put(key, watch.SerializeToString())
                    self.watched.add(watch.vchan.channelName)
            time.sleep(LOOK)

    def service(self, call):
        """Finds the function below that answers a call."""
        name = call.method.rpartition(".")[2]
        answer = getattr(self, name.partition("/")[2], None)
        return answer and self.protocol.handler(name, lambda request: self.answer(answer, request))

    def answer(self, answer, request):
        with self.lock:
            return answer(request) or {}

    def AllocTimestamp(self, _):
        self.told = max(self.told + 1, self.now)
        return {"timestamp": self.told, "count": 1}

    def DescribeCollectionInternal(self, request):
        return self.known["DescribeCollectionInternal", request["collectionID"]]

    def ShowPartitionsInternal(self, request):
        return self.known["ShowPartitionsInternal", request["collectionID"]]

    def GetComponentStates(self, _):
        return {"state": {"stateCode": "Healthy"}}

    def FlushSegments(self, request):
        self.flushed.update(request["segmentIDs"])

    def FlushChannels(self, request):
        self.channels.update(dict.fromkeys(request["channels"], int(request["flush_ts"])))

    def Import(self, request):
        self.requests["Import"] = request

    def AddImportSegment(self, request):
        self.requests["AddImportSegment"] = request
        return self.answers["AddImportSegment"]

    def Compaction(self, plan):
        """Writes the rows of some segments into a new one, without those that are deleted."""
        inputs, output = plan["segmentBinlogs"], str(next(self.new_ids))
        first = inputs[0]
        self.ids.make([segment["segmentID"] for segment in inputs], output)
        logs = [log for segment in inputs for log in logs_of(segment["fieldBinlogs"][:1])]
        deletes = [log for segment in inputs for log in logs_of(segment.get("deltalogs", []))]
        # Deletes of a recorded segment may all be in one of those that stand for it, which has fewer rows.
        rows = max(1, rows_in(logs) - rows_in(deletes))

        def written(field):
            old = field["binlogs"][0]["log_path"].replace(f"/{first['segmentID']}/", f"/{output}/")
            log = {"log_path": f"{old.rpartition('/')[0]}/{next(self.new_ids)}", "entries_num": rows}
            return {**field, "binlogs": [log]}

        result = {
            "planID": plan["planID"],
            "segmentID": output,
            "num_of_rows": rows,
            "insert_logs": list(map(written, first["fieldBinlogs"])),
            "field2StatslogPaths": list(map(written, first["field2StatslogPaths"])),
        }
        state = COMPLETED if self.completes else EXECUTING
        self.plans[plan["planID"]] = {"planID": plan["planID"], "state": state, "segments": [result]}

    def GetCompactionState(self, _):
        return {"results": list(self.plans.values())}

    def SyncSegments(self, request):
        self.plans.pop(request["planID"])
        self.ids.replace(request["compacted_to"])

    def CreateJob(self, job):
        segment, field = data_of(job)
        self.builds[segment, field] = job["buildID"]
        end = self.built.get((self.ids.name_here(segment), field)) or next(iter(self.built.values()))
        self.jobs[job["buildID"]] = {**end, "buildID": job["buildID"]}

    def QueryJobs(self, request):
        return {"index_infos": [self.jobs[build] for build in request["buildIDs"] if build in self.jobs]}

    def DropJobs(self, request):
        for build in request["buildIDs"]:
            self.jobs.pop(build, None)


def time_of(call):
    """The latest of RootCoord's timestamps in a call; 0 if there is none."""
    told = [call["resp"].get("flush_ts", 0)] if call["m"] == "DataCoord/Flush" else []
    if call["m"] == "DataCoord/ReportDataNodeTtMsgs":
        told = [tick["timestamp"] for tick in call["req"]["msgs"]]
    return max((int(ts) for ts in told if int(ts) < NEVER), default=0)


def data_of(job):
    """The segment and the field of an index build."""
    return re.search(r"/(\d+)/(\d+)/\d+$", job["data_paths"][0]).groups()


def logs_of(fields):
    return [log for field in fields for log in field.get("binlogs", [])]


def rows_in(logs):
    return sum(int(log["entries_num"]) for log in logs)


def encode(value):
    return base64.b64encode(value).decode()
