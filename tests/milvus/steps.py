"""Steps of a user, whose answers are free of times and ids: they can be compared between two servers."""
import hashlib
import json
import re

import numpy as np

# Seconds that a step may wait for anything.
PATIENCE = 120
# Longer answers are recorded only by their digest.
SHOWN = 400


def plain(value):
    """An answer as JSON, with four digits of each fraction."""
    if isinstance(value, dict):
        return {str(key): plain(part) for key, part in sorted(value.items(), key=lambda pair: str(pair[0]))}
    if isinstance(value, (list, tuple)) or type(value).__name__ in ("RepeatedScalarContainer", "HybridExtraList"):
        return [plain(part) for part in value]
    if isinstance(value, (float, np.floating)):
        return float(f"{value:.4g}")
    if isinstance(value, np.integer):
        return int(value)
    return value if isinstance(value, (int, str, bool, type(None))) else str(value)


class Steps:
    """Steps in the order in which they are written down."""

    def __init__(self):
        self.steps = []
        # Milvus's folder of objects, which errors name. It differs from run to run.
        self.folder = None
        self.publish = None

    def step(self, name):
        """What the function returns is the answer."""

        def add(function):
            self.steps.append((name, function))
            return function

        return add

    def refused(self, name):
        """The server must refuse what the function does: the error is the answer."""

        def add(function):
            def answer():
                try:
                    function()
                except Exception as error:
                    return [type(error).__name__, *self.told(error)]
                return "NOT REFUSED"

            return self.step(name)(answer)

        return add

    def told(self, error):
        """Code and text of an error, without ids and addresses."""
        code = getattr(error, "code", "")
        text = str(getattr(error, "message", None) or error)
        if self.folder:
            text = text.replace(self.folder, "BULK")
        text = re.sub(r"traceID: \w+|(\d+\.){3}\d+(:\d+)?", "#", text)
        return [code if isinstance(code, int) else str(code), re.sub(r"\d+", "#", text)[:300]]

    def answers(self):
        """Takes the steps, and yields a line of JSON for each."""
        failed = 0
        for name, function in self.steps:
            try:
                answer = plain(function())
            except Exception as error:
                failed += 1
                told = " ".join(map(str, [type(error).__name__, *self.told(error)]))
                yield json.dumps({"step": name, "ok": False, "error": told})
                continue
            text = json.dumps(answer, sort_keys=True)
            line = {"step": name, "ok": True}
            if len(text) < SHOWN:
                line["answer"] = answer
            yield json.dumps({**line, "digest": hashlib.sha256(text.encode()).hexdigest()[:16]})
        yield json.dumps({"step": "end", "failed_steps": failed})
