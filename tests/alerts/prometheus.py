"""A real Prometheus that scrapes members every second, and evaluates etcd-alerts.yml."""
import contextlib
import json
import math
import time
import urllib.parse
import urllib.request
from pathlib import Path

from ..stores.processes import Process

RULES = Path(__file__).resolve().with_name("etcd-alerts.yml")
TIMEOUT = 60


class Prometheus(Process):
    def __init__(self, program, directory, address, targets):
        config = Path(directory, "prometheus.yml")
        settings = {
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": [str(RULES)],
            "scrape_configs": [{"job_name": "etcd", "static_configs": [{"targets": targets}]}],
        }
        config.write_text(json.dumps(settings))
        options = {"config.file": config, "storage.tsdb.path": Path(directory, "series"), "web.listen-address": address}
        command = [program, *(f"--{name}={value}" for name, value in options.items())]
        super().__init__(command, Path(directory, "prometheus.log"))
        self.address = address

    def __enter__(self):
        def responds():
            with contextlib.suppress(OSError):
                return self.query("vector(1)")

        self.start()
        self.until_ready("Prometheus", responds, TIMEOUT)
        return self

    def __exit__(self, *_):
        self.kill()

    def query(self, expression):
        """The labels of each series in the result."""
        url = f"http://{self.address}/api/v1/query?{urllib.parse.urlencode({'query': expression})}"
        with urllib.request.urlopen(url, timeout=TIMEOUT) as response:
            return [series["metric"] for series in json.load(response)["data"]["result"]]

    def alerts(self, expression="ALERTS"):
        return {labels["alertname"] for labels in self.query(expression)}

    def firing(self):
        return self.alerts('ALERTS{alertstate="firing"}')

    def fired_since(self, start):
        milliseconds = math.ceil((time.monotonic() - start) * 1000)
        return self.alerts(f'count_over_time(ALERTS{{alertstate="firing"}}[{milliseconds}ms])')
