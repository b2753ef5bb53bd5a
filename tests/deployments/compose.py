"""Reads the containers of a compose file. Docker Compose renders it, which needs no engine."""
import json
import os
import subprocess

from .containers import Spec, Volume


def read(path, variables=os.devnull):
    # Without the caller's variables, the file's defaults apply.
    command = ["docker-compose", "--file", path, "--env-file", variables, "config", "--format", "json"]
    rendered = subprocess.run(command, check=True, stdout=subprocess.PIPE, env={"PATH": os.environ["PATH"]}).stdout
    return [container(name, service) for name, service in json.loads(rendered.replace(b"$$", b"$"))["services"].items()]


def container(name, service):
    checks = []
    if "healthcheck" in service:
        kind, *command = service["healthcheck"]["test"]
        checks.append(command if kind == "CMD" else ["/bin/sh", "-c", *command])
    return Spec(
        name,
        service["image"],
        target=service.get("build", {}).get("target"),
        entrypoint=service.get("entrypoint"),
        command=service.get("command"),
        variables=service.get("environment", {}),
        volumes={each["target"]: Volume(each["source"], each.get("read_only", False)) for each in service.get("volumes", [])},
        user=int(service["user"]) if "user" in service else None,
        checks=checks,
        restarts=service.get("restart") == "unless-stopped",
        after=list(service.get("depends_on", {})),
        stop_signal=service.get("stop_signal", "SIGTERM"),
        grace_period=int(service.get("stop_grace_period", "10s").removesuffix("s")),
    )
