"""A Kafka in memory, in a process of its own: the mock cluster of librdkafka. It keeps the last 5 MB of each topic.

usage: python -m tests.milvus.kafka FILE    writes its address into the file, and runs until it is killed
"""
import os
import sys

from confluent_kafka import Producer

from ..stores.processes import Process

# Seconds in which it must start.
PATIENCE = 30


class Kafka:
    def __init__(self, folder):
        self.file = os.path.join(folder, "kafka.address")
        command = [sys.executable, "-B", "-m", __name__, self.file]
        self.process = Process(command, os.path.join(folder, "kafka.log"))

    def __enter__(self):
        self.process.start()
        self.process.until_ready("the mock Kafka", lambda: os.path.exists(self.file), PATIENCE)
        return self

    def __exit__(self, *_):
        self.process.kill()

    def settings(self):
        """Those of a Milvus that uses it."""
        with open(self.file) as file:
            address = file.read()
        return {"mq.type": "kafka", "kafka.brokerList": address, "kafka.securityProtocol": "PLAINTEXT"}


def serve(file):
    producer = Producer({"bootstrap.servers": "mock", "test.mock.num.brokers": 1})
    brokers = {}
    while not brokers:
        brokers = producer.list_topics(timeout=PATIENCE).brokers
    (broker,) = brokers.values()
    # The rename shows that it is complete.
    with open(file + ".new", "w") as new:
        new.write(f"{broker.host}:{broker.port}")
    os.rename(file + ".new", file)
    while True:
        producer.poll(1)


if __name__ == "__main__":
    serve(sys.argv[1])
