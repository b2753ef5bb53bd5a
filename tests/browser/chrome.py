"""Drives a headless Chromium by the DevTools protocol, over pipes. Needs nothing but Python."""

import base64
import fcntl
import json
import os
import select
import shutil
import subprocess
import tempfile
import time
from typing import Any

# Background work is off: it would call hosts of its own.
OPTIONS = [
    "--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking",
    "--disable-component-update", "--disable-sync", "--hide-scrollbars", "--remote-debugging-pipe",
]
# Seconds until a condition must hold, or a command be answered.
WITHIN = 60
LOOK = 0.1


class Failed(Exception):
    """What was expected of a page has not come."""


class Browser:
    """A browser with a new profile in this folder. Ends with the `with` block."""

    def __init__(self, folder: str, *flags: str) -> None:
        program = shutil.which("chromium") or shutil.which("google-chrome")
        if not program:
            raise Failed("there is no chromium on PATH")
        options = OPTIONS + [*flags, f"--user-data-dir={tempfile.mkdtemp(prefix='profile-', dir=folder)}"]
        if os.geteuid() == 0:
            # Chromium does not start as root with its sandbox.
            options.append("--no-sandbox")
        its_input, self._to = os.pipe()
        self._from, its_output = os.pipe()
        # Chromium reads from 3 and writes to 4. The copies have higher numbers, so that none is overwritten.
        ends = [fcntl.fcntl(end, fcntl.F_DUPFD, 10) for end in (its_input, its_output)]

        def place():
            os.dup2(ends[0], 3)
            os.dup2(ends[1], 4)

        with open(f"{folder}/chromium.log", "ab") as log:
            self._process = subprocess.Popen(
                [program, *options, "about:blank"], preexec_fn=place, pass_fds=(3, 4), stdin=subprocess.DEVNULL,
                stdout=log, stderr=log)
        for end in (its_input, its_output, *ends):
            os.close(end)
        self._read = b""
        self._last = 0
        self.pages = {}

    def __enter__(self) -> "Browser":
        return self

    def __exit__(self, *_: object) -> None:
        try:
            self.call("Browser.close")
            self._process.wait(WITHIN)
        except (Failed, OSError, subprocess.TimeoutExpired):
            self._process.kill()
            self._process.wait()

    def call(self, method, session=None, **params):
        """Gives a command, and returns its answer. What happened meanwhile is told to the pages."""
        self._last += 1
        number = self._last
        message = {"id": number, "method": method, "params": params}
        if session:
            message["sessionId"] = session
        os.write(self._to, json.dumps(message).encode() + b"\0")
        deadline = time.monotonic() + WITHIN
        while True:
            told = self._next(deadline, method)
            if told.get("id") == number:
                if "error" in told:
                    raise Failed(f"{method}: {told['error']['message']}")
                return told["result"]
            if told.get("sessionId") in self.pages:
                self.pages[told["sessionId"]].hear(told["method"], told["params"])

    def _next(self, deadline, method):
        while b"\0" not in self._read:
            left = deadline - time.monotonic()
            if left <= 0 or not select.select([self._from], [], [], left)[0]:
                raise Failed(f"Chromium has not answered {method} in {WITHIN} s")
            read = os.read(self._from, 1 << 16)
            if not read:
                raise Failed("Chromium has ended; see chromium.log")
            self._read += read
        message, self._read = self._read.split(b"\0", 1)
        return json.loads(message)

    def open(self, address: str, width: int = 1280, height: int = 900, dark: bool = False) -> "Page":
        """Opens a page in a tab of its own."""
        target = self.call("Target.createTarget", url="about:blank")["targetId"]
        session = self.call("Target.attachToTarget", targetId=target, flatten=True)["sessionId"]
        page = Page(self, session, target)
        self.pages[session] = page
        page.command("Runtime.enable")
        page.command("Log.enable")
        page.command("Page.enable")
        page.look_as(width, height, dark)
        page.go(address)
        return page


class Page:
    """A tab."""

    def __init__(self, browser: Browser, session: str, target: str) -> None:
        self._browser, self._session, self._target = browser, session, target
        # Errors of the page's own script, and what its policy has blocked.
        self.errors: list[str] = []

    def hear(self, method, params):
        if method == "Runtime.exceptionThrown":
            details = params["exceptionDetails"]
            self.errors.append(details.get("exception", {}).get("description") or details["text"])
        elif method == "Log.entryAdded" and params["entry"]["source"] in ("security", "javascript"):
            self.errors.append(params["entry"]["text"])

    def command(self, method: str, **params: Any) -> Any:
        return self._browser.call(method, self._session, **params)

    def close(self) -> None:
        self._browser.call("Target.closeTarget", targetId=self._target)
        del self._browser.pages[self._session]

    def go(self, address: str) -> None:
        self.command("Page.navigate", url=address)

    def look_as(self, width: int, height: int, dark: bool) -> None:
        self.command("Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1,
                     mobile=width < 600)
        scheme = "dark" if dark else "light"
        self.command("Emulation.setEmulatedMedia", features=[{"name": "prefers-color-scheme", "value": scheme}])

    def evaluate(self, script: str) -> Any:
        """The value of an expression. A promise is awaited."""
        told = self.command("Runtime.evaluate", expression=script, awaitPromise=True, returnByValue=True)
        if "exceptionDetails" in told:
            details = told["exceptionDetails"]
            raise Failed(f"{script[:200]}: {details.get('exception', {}).get('description') or details['text']}")
        return told["result"].get("value")

    def until(self, what: str, script: str) -> Any:
        """Waits until an expression is true, and returns its value."""
        deadline = time.monotonic() + WITHIN
        while True:
            try:
                value = self.evaluate(script)
            except Failed as error:
                # The page is being replaced.
                value = None
                if "context" not in str(error).lower():
                    raise
            if value:
                return value
            if time.monotonic() > deadline:
                raise Failed(f"waited {WITHIN} s in vain until {what}; the page shows:\n{self.text()}")
            time.sleep(LOOK)

    def text(self) -> Any:
        return self.evaluate("document.body?.innerText")

    def until_text(self, text: str) -> None:
        """Waits until the page shows this text."""
        self.until(f"it says {text!r}", f"document.body?.innerText.includes({json.dumps(text)})")

    def click(self, text: str, within: str = "body") -> None:
        """Presses the first button or link with this text, where a person would."""
        find = f"""(() => {{
            const all = [...document.querySelectorAll({json.dumps(within)})].flatMap(part => [...part.querySelectorAll('a, button')]);
            const found = all.find(one => one.textContent.trim() === {json.dumps(text)} && !one.disabled && one.checkVisibility());
            if (!found) return null;
            const {{ x, y, width, height }} = found.getBoundingClientRect();
            const center = [x + width / 2, y + height / 2];
            if (found.contains(document.elementFromPoint(...center))) return center;
            found.scrollIntoView({{ block: 'center' }});
            return null;
        }})()"""
        x, y = self.until(f"there is a {text!r} to press", find)
        for kind in ("mousePressed", "mouseReleased"):
            self.command("Input.dispatchMouseEvent", type=kind, x=x, y=y, button="left", clickCount=1)

    def type(self, text: str) -> None:
        """Types where the focus is."""
        self.command("Input.insertText", text=text)

    def press(self, key: str, code: int = 0, text: str = "") -> None:
        """Presses a key such as Tab, Enter or Escape."""
        for kind in ("keyDown", "keyUp"):
            self.command("Input.dispatchKeyEvent", type=kind, key=key, code=key, windowsVirtualKeyCode=code,
                         **({"text": text} if text and kind == "keyDown" else {}))

    def picture(self, file: str, whole: bool = False) -> None:
        """Saves what is seen, or the whole page."""
        told = self.command("Page.captureScreenshot", format="png", captureBeyondViewport=whole)
        with open(file, "wb") as to:
            to.write(base64.b64decode(told["data"]))
