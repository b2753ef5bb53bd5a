"""A bucket that Milvus and the replicas reach through a proxy, which delays every request."""
import re
import socket
import socketserver
import threading
import time
from contextlib import suppress

from .objects import PORT, Bucket

# Seconds per request.
DELAY = 2
# S3 clients do not pipeline, so a request begins at the start of a read.
REQUEST = re.compile(rb"(GET|HEAD|PUT|POST|DELETE) /")


def forward(source, target):
    with suppress(OSError):
        while data := source.recv(1 << 16):
            if REQUEST.match(data):
                time.sleep(DELAY)
            target.sendall(data)
    with suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)


class Proxy(socketserver.ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = 1024

    def finish_request(self, client, _):
        with socket.create_connection((self.server_address[0], PORT)) as minio:
            responses = threading.Thread(target=forward, args=(minio, client), daemon=True)
            responses.start()
            forward(client, minio)
            responses.join()


class SlowBucket(Bucket):
    port = PORT + 1

    def __enter__(self):
        self.proxy = Proxy((self.host, self.port), None)
        threading.Thread(target=self.proxy.serve_forever, daemon=True).start()
        return super().__enter__()

    def __exit__(self, *_):
        self.proxy.shutdown()
        self.proxy.server_close()
        super().__exit__()
