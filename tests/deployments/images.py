"""Stand-ins for container images, made of local programs. Quorate's images follow cluster/compose/Dockerfile."""
import json
import os
import re
import shutil
import subprocess
from dataclasses import dataclass, field

from ..milvus.settings import write_settings

DOCKERFILE = "cluster/compose/Dockerfile"
PATH = "/usr/local/bin:/usr/bin:/bin"
CA_BUNDLE = "/etc/ssl/certs/ca-certificates.crt"
MILVUS = "milvusdb/milvus:v2.3.5"
# Where Milvus's image differs from its PyPI package.
MILVUS_DEFAULTS = {
    "etcd.use.embed": False,
    "common.storageType": "minio",
    "localStorage.path": "/var/lib/milvus/data",
    "rocksmq.path": "/var/lib/milvus/rdb_data",
    "log.file.rootPath": "",
}


@dataclass
class Image:
    # Local files and directories by their paths in the container.
    files: dict
    links: dict = field(default_factory=dict)
    variables: dict = field(default_factory=dict)
    entrypoint: list = field(default_factory=list)
    command: list = field(default_factory=list)
    user: int = 0
    workdir: str = "/"
    # Directories that belong to the user, as does a new volume that is mounted there.
    owned: list = field(default_factory=list)


def tools(*names):
    return {f"/usr/bin/{name}": shutil.which(name) for name in ("sh", "env", "sleep", "mkdir", "grep", "setpriv", *names)}


def libraries(program):
    """A development build loads RocksDB from outside the system's directories."""
    listed = subprocess.run(["ldd", program], check=True, capture_output=True, text=True).stdout
    return {path: path for path in re.findall(r"(/\S+) \(", listed) if not path.startswith(("/lib", "/usr/lib"))}


def instructions(target):
    """The instructions of a stage of the Dockerfile, after those of its base. The default is the last stage."""
    with open(DOCKERFILE) as file:
        lines = re.findall(r"(?m)^([A-Z]+) (.*)", file.read().replace("\\\n", ""))
    stages, stage = {}, []
    for keyword, text in lines:
        if keyword == "FROM":
            stage = stages[text.split()[-1]] = list(stages.get(text.split()[0], []))
        else:
            stage.append((keyword, text))
    return stages[target] if target else stage


def quorate(options, target):
    image = Image({**tools("basename", "chown", "cp", "ls"), **libraries(options.quorate)})
    for keyword, text in instructions(target):
        if keyword == "COPY":
            source, path = text.split()[-2:]
            image.files[path] = getattr(options, os.path.basename(source))
        elif keyword == "RUN":
            if "ca-certificates" in text.split():
                image.files[CA_BUNDLE] = CA_BUNDLE
            image.links.update({link: path for path, link in re.findall(r"ln -s (\S+) (\S+)", text)})
            image.owned += " ".join(re.findall(r"install -d -o quorate [^/]*([^&]*)", text)).split()
        elif keyword == "ENTRYPOINT":
            image.entrypoint = json.loads(text)
        elif keyword == "CMD":
            image.command = json.loads(text)
        elif keyword == "USER":
            image.user = int(text)
        elif keyword == "WORKDIR":
            image.workdir = text
    return image


def milvus(options, directory, settings):
    configs = os.path.join(directory, "configs")
    write_settings(configs, {**MILVUS_DEFAULTS, **settings})
    return Image(
        {**tools("curl"), "/milvus/bin": options.programs, "/milvus/configs": configs},
        links={"/milvus/logs": "/tmp"},
        variables={"PATH": f"/milvus/bin:{PATH}", "LD_LIBRARY_PATH": "/milvus/bin"},
        workdir="/milvus",
    )


def for_container(spec, options, directory):
    repository = spec.image.split(":")[0]
    if repository == "quorate":
        return quorate(options, spec.target)
    if repository == "quay.io/minio/minio":
        return Image({**tools("curl"), "/usr/bin/minio": options.minio})
    if repository == "milvusdb/milvus":
        return milvus(options, directory, spec.settings)
    raise ValueError(f"there is no stand-in for the image {spec.image}")
