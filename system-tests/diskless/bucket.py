"""S3 servers on loopback, each with one bucket."""

import contextlib
import hashlib
import hmac
import html
import http.client
import json
import pathlib
import re
import secrets
import subprocess
import time
import urllib.parse

from checked_load import wait

from .processes import Port, environment, spawn

NAME, KEY_ID, REGION = "drill", "drill", "us-east-1"
VERSION_COMMANDS = {"minio": ["minio", "--version"], "seaweedfs": ["weed", "version"], "rclone": ["rclone", "version"]}


class Bucket:
    """Runs `minio`, `weed` or `rclone` from PATH."""

    def __init__(self, server: str, work: pathlib.Path) -> None:
        self.server, self.key, self.data = server, secrets.token_hex(16), work / f"{server}-data"
        self.ports = [Port() for _ in range(8)]
        self.address = self.ports[0].address
        self.data.mkdir()
        words, variables = {"minio": self.minio, "seaweedfs": self.seaweedfs, "rclone": self.rclone}[server]()
        self.process = spawn(words, work / f"{server}.log", variables)

    def minio(self) -> tuple[list[str], dict[str, str]]:
        variables = {"MINIO_ROOT_USER": KEY_ID, "MINIO_ROOT_PASSWORD": self.key}
        variables |= {"MINIO_UPDATE": "off", "MINIO_CALLHOME_ENABLE": "off", "MINIO_BROWSER": "off"}
        addresses = ["--address", self.address, "--console-address", self.ports[1].address]
        return ["minio", "server", *addresses, str(self.data)], variables

    def seaweedfs(self) -> tuple[list[str], dict[str, str]]:
        user = {"name": KEY_ID, "credentials": [{"accessKey": KEY_ID, "secretKey": self.key}], "actions": ["Admin"]}
        (self.data / "users.json").write_text(json.dumps({"identities": [user]}))
        listeners = [f"{part}.port{kind}" for part in ("s3", "master", "volume", "filer") for kind in ("", ".grpc")]
        flags = {name: port.number for name, port in zip(listeners, self.ports, strict=True)}
        flags |= {"ip": "127.0.0.1", "ip.bind": "127.0.0.1", "s3.ip.bind": "127.0.0.1", "s3.port.iceberg": 0}
        flags |= {"master.telemetry": "false", "master.volumeSizeLimitMB": 1024, "volume.max": 32}
        flags |= {"dir": self.data, "s3.config": self.data / "users.json"}
        flags |= {"filer.localSocket": self.data / "filer.sock", "s3.localSocket": self.data / "s3.sock"}
        return ["weed", "server", "-s3", *(f"-{name}={value}" for name, value in flags.items())], {}

    def rclone(self) -> tuple[list[str], dict[str, str]]:
        flags = ["--addr", self.address, "--auth-key", f"{KEY_ID},{self.key}"]
        return ["rclone", "serve", "s3", str(self.data), *flags], {}

    def create(self) -> None:
        """Waits until the server accepts the bucket and a first object."""

        def accepts(path: str, body: bytes) -> bool:
            assert self.process.poll() is None, f"{self.server} has exited"
            with contextlib.suppress(OSError, http.client.HTTPException):
                self.request("PUT", path, body=body)
                return True
            return False

        wait("the bucket", lambda: accepts("", b""))
        wait("the first object", lambda: accepts("/ready", b"yes"))

    def close(self) -> None:
        self.process.kill()
        self.process.wait()
        for port in self.ports:
            port.close()

    def version(self) -> str:
        words, env = VERSION_COMMANDS[self.server], environment(self.data.parent, {})
        return subprocess.run(words, capture_output=True, text=True, env=env, check=True).stdout.splitlines()[0]

    def settings(self, prefix: str) -> dict[str, str]:
        """Returns the variables that give Concord a place in this bucket."""
        settings = {"URL": f"s3://{NAME}/{prefix}", "ENDPOINT": f"http://{self.address}", "ALLOW_HTTP": "true"}
        settings |= {"CREDENTIALS": "keys", "REGION": REGION, "ACCESS_KEY_ID": KEY_ID, "SECRET_ACCESS_KEY": self.key}
        return {f"CONCORD_BACKUP_S3_{name}": value for name, value in settings.items()}

    def request(self, method: str, path: str, parameters: dict[str, str] | None = None, body: bytes = b"") -> bytes:
        """Sends a request with a signature of version 4. Raises OSError unless it succeeds."""
        path, now = urllib.parse.quote(f"/{NAME}{path}"), time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        query = urllib.parse.urlencode(sorted((parameters or {}).items()), quote_via=urllib.parse.quote)
        digest = hashlib.sha256(body).hexdigest()
        headers = {"host": self.address, "x-amz-content-sha256": digest, "x-amz-date": now}
        signed, scope = ";".join(headers), f"{now[:8]}/{REGION}/s3/aws4_request"
        lines = [method, path, query, *(f"{name}:{value}" for name, value in headers.items()), "", signed, digest]
        summary = hashlib.sha256("\n".join(lines).encode()).hexdigest()
        key = f"AWS4{self.key}".encode()
        for step in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{summary}"]:
            key = hmac.digest(key, step.encode(), "sha256")
        fields = f"Credential={KEY_ID}/{scope}, SignedHeaders={signed}, Signature={key.hex()}"
        headers["authorization"] = f"AWS4-HMAC-SHA256 {fields}"
        with contextlib.closing(http.client.HTTPConnection(self.address, timeout=30)) as connection:
            connection.request(method, f"{path}?{query}".rstrip("?"), body, headers)
            answer = connection.getresponse()
            if answer.status != 200:
                raise OSError(f"{method} {path}: {answer.status} {answer.read()!r}")
            return answer.read()

    def names(self, prefix: str) -> list[str]:
        """Returns the full names of all objects in a folder."""
        names, parameters = [], {"list-type": "2", "prefix": f"{prefix}/"}
        while True:
            page = self.request("GET", "", parameters).decode()
            names += map(html.unescape, re.findall("<Key>(.*?)</Key>", page))
            if not (token := re.search("<NextContinuationToken>([^<]+)<", page)):
                return names
            parameters["continuation-token"] = html.unescape(token[1])

    def read(self, name: str) -> bytes:
        return self.request("GET", f"/{name}")
