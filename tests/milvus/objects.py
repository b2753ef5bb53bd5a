"""Where Milvus keeps its files: a directory, or a bucket on MinIO. Paths are those that Milvus uses."""
import io
import os
import shutil
import urllib.request
from contextlib import suppress

from minio import Minio
from minio.commonconfig import CopySource
from minio.error import S3Error

from ..stores.processes import Process
from ..stores.stores import own_hosts

# Seconds in which MinIO must start.
PATIENCE = 60
PORT = 53900
BUCKET, ACCESS_KEY, SECRET_KEY = "milvus", "milvus-test", "milvus-test-secret"


class Directory:
    def __init__(self, folder):
        # Files to import are written below this directory, and then published.
        self.url = self.root = self.staging = os.path.join(folder, "objects")
        os.makedirs(self.root)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        pass

    def milvus_settings(self):
        return {"localStorage.path": self.root}

    def replica_settings(self):
        return {"quorate.objectStore.url": self.root}

    def publish(self, file):
        """Makes a local file available to Milvus, and returns its path there."""
        return file

    def list(self, directory):
        return [os.path.join(parent, name) for parent, _, names in os.walk(directory) for name in names]

    def copy(self, source, target):
        os.makedirs(os.path.dirname(target), exist_ok=True)
        shutil.copy(source, target)

    def variables(self):
        """The environment that a `quorate` command needs to read `url`."""
        return {}

    def read(self, path):
        """None if there is no such file."""
        try:
            with open(path, "rb") as file:
                return file.read()
        except FileNotFoundError:
            return None

    def write(self, path, content):
        """None deletes the file, if it exists."""
        if content is None:
            with suppress(FileNotFoundError):
                os.remove(path)
            return
        os.makedirs(os.path.dirname(path), exist_ok=True)
        with open(path, "wb") as file:
            file.write(content)

    def listing(self):
        """The size and modification time of each file, by path."""
        return {path: (os.path.getsize(path), os.path.getmtime(path)) for path in self.list(self.root)}


class Bucket:
    root = "files"
    url = f"s3://{BUCKET}/{root}"
    # For Milvus and Quorate. The test itself always connects to MinIO directly.
    port = PORT

    def __init__(self, folder, program):
        (self.host,) = own_hosts(1)
        self.staging, self.cache = os.path.join(folder, "staging"), os.path.join(folder, "cache")
        os.makedirs(self.staging)
        variables = {
            **os.environ,
            "MINIO_ROOT_USER": ACCESS_KEY,
            "MINIO_ROOT_PASSWORD": SECRET_KEY,
            "MINIO_BROWSER": "off",
            # Otherwise it asks its makers for a newer release.
            "MINIO_UPDATE": "off",
        }
        home = os.path.join(folder, "minio")
        command = [program, "server", f"--address={self.host}:{PORT}", f"--certs-dir={home}/certs", f"{home}/data"]
        self.process = Process(command, home + ".log", env=variables)
        self.client = Minio(f"{self.host}:{PORT}", access_key=ACCESS_KEY, secret_key=SECRET_KEY, secure=False)

    def __enter__(self):
        self.process.start()
        self.process.until_ready("MinIO", self.is_ready, PATIENCE)
        self.client.make_bucket(BUCKET)
        return self

    def is_ready(self):
        """MinIO listens earlier, but then makes clients wait a minute before they retry."""
        try:
            urllib.request.urlopen(f"http://{self.host}:{PORT}/minio/health/cluster", timeout=5).close()
            return True
        except OSError:
            return False

    def __exit__(self, *_):
        self.process.kill()

    def milvus_settings(self):
        return {
            "localStorage.path": self.cache,
            "common.storageType": "minio",
            "minio.address": self.host,
            "minio.port": self.port,
            "minio.accessKeyID": ACCESS_KEY,
            "minio.secretAccessKey": SECRET_KEY,
            "minio.bucketName": BUCKET,
            "minio.rootPath": self.root,
        }

    def replica_settings(self):
        return {
            "quorate.objectStore.url": self.url,
            "quorate.objectStore.endpoint": f"http://{self.host}:{self.port}",
            "quorate.objectStore.allowHttp": True,
            "quorate.objectStore.accessKey": ACCESS_KEY,
            "quorate.objectStore.secretKey": SECRET_KEY,
        }

    def publish(self, file):
        """Makes a local file available to Milvus, and returns its path there."""
        path = os.path.join("imports", os.path.relpath(file, self.staging))
        if os.path.exists(file):
            self.client.fput_object(BUCKET, path, file)
        return path

    def list(self, directory):
        return [each.object_name for each in self.client.list_objects(BUCKET, f"{directory}/", recursive=True)]

    def copy(self, source, target):
        self.client.copy_object(BUCKET, target, CopySource(BUCKET, source))

    def variables(self):
        """The environment that a `quorate` command needs to read `url`."""
        return {
            "QUORATE_S3_ENDPOINT": f"http://{self.host}:{self.port}",
            "QUORATE_S3_ALLOW_HTTP": "true",
            "QUORATE_S3_ACCESS_KEY": ACCESS_KEY,
            "QUORATE_S3_SECRET_KEY": SECRET_KEY,
        }

    def read(self, path):
        """None if there is no such file."""
        try:
            return self.client.get_object(BUCKET, path).data
        except S3Error as error:
            if error.code != "NoSuchKey":
                raise
            return None

    def write(self, path, content):
        """None deletes the file, if it exists."""
        if content is None:
            self.client.remove_object(BUCKET, path)
        else:
            self.client.put_object(BUCKET, path, io.BytesIO(content), len(content))

    def listing(self):
        """The size and modification time of each file, by path."""
        found = self.client.list_objects(BUCKET, f"{self.root}/", recursive=True)
        return {each.object_name: (each.size, each.last_modified) for each in found}
