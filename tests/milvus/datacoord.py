"""Asks the DataCoord of a Milvus, whoever that is, for the files of segments, as Milvus's query nodes need them."""
import grpc
from google.protobuf.empty_pb2 import Empty
from google.protobuf.unknown_fields import UnknownFieldSet

# Seconds that it may take to answer.
PATIENCE = 30
# Where the paths are in the answers: numbers of fields, from the outermost one to the innermost.
LOGS = [(2, logs, 2, 4) for logs in (11, 12, 13)]
INDEX_FILES = [(2, 2, 4, 7)]


def files(address, collection, segments):
    """The paths that segments of a collection name: those of their log files, and those of their indexes."""
    ids = b"".join(b"\x10" + varint(segment) for segment in segments)
    with grpc.insecure_channel(address) as channel:
        logs = paths(channel, "GetSegmentInfo", ids, LOGS)
        return logs, paths(channel, "GetIndexInfos", b"\x08" + varint(collection) + ids, INDEX_FILES)


def paths(channel, method, request, places):
    answer = call(channel, method, request)
    return [path.decode() for place in places for path in inside(answer, *place)]


def call(channel, method, request):
    """Calls a method. Milvus's client has no messages for it, so the fields are known by their numbers."""
    answer = channel.unary_unary("/milvus.proto.data.DataCoord/" + method)(request, timeout=PATIENCE)
    # A status has a code in two forms.
    if any(code for place in [(1, 1), (1, 3)] for code in inside(answer, *place)):
        raise RuntimeError(f"{method}: {answer}")
    return answer


def inside(message, number, *deeper):
    """The values of a field, or of fields in it."""
    for field in UnknownFieldSet(Empty.FromString(message)):
        if field.field_number == number:
            yield from inside(field.data, *deeper) if deeper else [field.data]


def varint(number):
    low, rest = number & 127, number >> 7
    return bytes([low | 128]) + varint(rest) if rest else bytes([low])
