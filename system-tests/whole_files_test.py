#!/usr/bin/env python3
"""Gives HAProxy and Traefik their own files from git, with the commands of "Manage configuration":

system-tests/whole_files_test.py PROGRAM
"""

import contextlib
import http.client
import os
import pathlib
import re
import shutil
import signal
import ssl
import subprocess
import sys
import tempfile

from checked_load import call, wait
from discovery_test import free_port

PAGE = pathlib.Path(__file__).resolve().parents[1] / "docs/guide/configuration.md"
HAPROXY = """# The comment and the order stay.
defaults
    mode http
    timeout client 5s
    timeout connect 5s
    timeout server 5s
frontend web
    bind 127.0.0.1:{plain}
    bind 127.0.0.1:{secure} ssl crt {etc}/site.pem
    http-request return status 200 content-type text/plain lf-string "%[path,map({etc}/users.map)]" if {{ path /ada }}
    http-request return status 200 content-type text/plain string {greeting}
"""
TRAEFIK = """http:
  routers:
    shop:
      rule: PathPrefix(`{path}`)
      service: shop
      tls: {{}}
  services:
    shop:
      loadBalancer:
        servers:
          - url: http://127.0.0.1:{plain}
"""
# HAProxy's main process loads the files again at this signal.
SYSTEMCTL = '#!/bin/sh\necho "$@" >> {work}/reloads\nif [ -s {work}/pid ]; then kill -USR2 "$(cat {work}/pid)"; fi\n'


def answer(port: int, path: str = "/", is_secure: bool = False) -> str | None:
    """Returns the text of a success, or else the status."""
    # The certificates are self-signed.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=5)
    if is_secure:
        connection = http.client.HTTPSConnection("127.0.0.1", port, timeout=5, context=context)
    with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
        connection.request("GET", path)
        response = connection.getresponse()
        return response.read().decode() if response.status == 200 else str(response.status)
    return None


class Site:
    """A repository, a node, both programs and their mirrors. Each process has a process group of its own."""

    def __init__(self, program: str) -> None:
        self.work = pathlib.Path(tempfile.mkdtemp())
        self.etc = self.work / "haproxy"
        self.node = f"127.0.0.1:{free_port()}"
        self.plain = free_port()
        self.secure = free_port()
        self.traefik = free_port()
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        for folder in ["bin", "haproxy", "traefik/dynamic", "git/lb"]:
            (self.work / folder).mkdir(parents=True)
        (self.work / "bin/concord").symlink_to(os.path.abspath(program))
        (self.work / "bin/systemctl").write_text(SYSTEMCTL.format(work=self.work))
        (self.work / "bin/systemctl").chmod(0o755)
        self.variables = {
            "PATH": f"{self.work}/bin:{os.environ['PATH']}",
            "HOME": str(self.work),
            "CONCORD_ENDPOINTS": self.node,
        }

    def block(self, containing: str) -> str:
        """Returns the one example of the page with this text, with the test's directory."""
        blocks = re.findall(r"^```[\w,]+\n(.*?)^```", PAGE.read_text(), re.MULTILINE | re.DOTALL)
        [text] = [block for block in blocks if containing in block]
        return text.replace("/etc/", f"{self.work}/")

    def run(self, script: str, folder: str = ".") -> str:
        command = ["sh", "-ec", script]
        result = subprocess.run(
            command, cwd=self.work / folder, env=self.variables, capture_output=True, text=True, timeout=180
        )
        assert result.returncode == 0, f"{script}\nexit code {result.returncode}: {result.stderr}"
        return result.stdout

    def start(self, name: str, script: str) -> None:
        with open(self.work / f"{name}.log", "a") as log:
            command = ["sh", "-c", f"exec {script}"]
            self.processes[name] = subprocess.Popen(
                command, cwd=self.work, env=self.variables, stdout=log, stderr=log, start_new_session=True
            )

    def kill(self, name: str) -> None:
        process = self.processes.pop(name)
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()

    def read(self, name: str) -> str:
        return (self.work / name).read_text()

    def write_files(self, greeting: str, path: str) -> None:
        text = HAPROXY.format(plain=self.plain, secure=self.secure, etc=self.etc, greeting=greeting)
        (self.work / "git/lb/haproxy.cfg").write_text(text)
        (self.work / "git/lb/traefik.yaml").write_text(TRAEFIK.format(path=path, plain=self.plain))

    def encrypt(self, password: str) -> None:
        (self.work / "git/users.map").write_text(f"/ada {password}\n")
        self.run(self.block("age --encrypt") + "rm users.map", "git")

    def deploy(self) -> str:
        """Commits the files, and imports them from a clone. Returns what the review shows."""
        self.run("git add . && git -c user.name=a -c user.email=a@example.com commit --quiet --message change", "git")
        self.run("rm -rf clone && git clone --quiet git clone")
        return self.run(self.block("concord import lb"), "clone")

    def new_certificate(self) -> None:
        key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout privkey.pem"
        self.run(f"openssl req -x509 {key} -subj /CN=localhost -days 1 -out fullchain.pem")

    def serves_certificate(self) -> bool:
        with contextlib.suppress(OSError):
            served = ssl.get_server_certificate(("127.0.0.1", self.secure), timeout=5)
            return served == self.read("fullchain.pem")
        return False

    def start_haproxy(self) -> None:
        self.start("haproxy", f"haproxy -W -db -f {self.etc}/haproxy.cfg")
        wait("HAProxy answers", lambda: answer(self.plain))
        (self.work / "pid").write_text(str(self.processes["haproxy"].pid))

    def begin(self) -> None:
        self.start("node", f"concord start --data-dir node --http {self.node}")
        wait("the node is ready", lambda: call(self.node, "GET", "/ready"))
        (self.etc / "check-pair.sh").write_text(self.block("openssl x509"))
        (self.etc / "decrypt.sh").write_text(self.block("users.map.new"))
        self.run(
            "git init --quiet git; age-keygen -o haproxy/age.key; age-keygen -y haproxy/age.key > git/recipients.txt"
        )
        self.new_certificate()
        self.run(self.block("cat fullchain.pem"))
        self.encrypt("sesame")
        self.write_files("first", "/")
        self.deploy()
        # The validation of the configuration fails until the files that it names have arrived.
        for name in ["haproxy.cfg", "site.pem", "users.map.age", "traefik.yaml"]:
            self.start(name, self.block(f"/{name} --key"))
        wait("the configuration has arrived", (self.etc / "haproxy.cfg").exists)
        self.start_haproxy()
        # Without the first two options, Traefik would ask the internet.
        options = "--global.checkNewVersion=false --global.sendAnonymousUsage=false"
        options += f" --entryPoints.web.address=127.0.0.1:{self.traefik} --providers.file.directory=traefik/dynamic"
        self.start("traefik", f"traefik {options}")
        self.expect("first", "/")

    def expect(self, greeting: str, path: str) -> None:
        wait(f"HAProxy says {greeting}", lambda: answer(self.plain) == greeting)
        wait(f"Traefik serves {path} with TLS", lambda: answer(self.traefik, path, is_secure=True) == greeting)
        assert answer(self.traefik, path) == "404", "Traefik serves without TLS"


def check_change(site: Site) -> None:
    site.write_files("second", "/shop")
    shown = site.deploy()
    assert re.search(r"^-.* string first\n\+.* string second$", shown, re.MULTILINE), shown
    site.expect("second", "/shop")
    wait("Traefik has only the new route", lambda: answer(site.traefik, "/", is_secure=True) == "404")
    site.run("cmp git/lb/haproxy.cfg haproxy/haproxy.cfg; cmp git/lb/traefik.yaml traefik/dynamic/traefik.yaml")


def check_broken(site: Site) -> None:
    before = [site.read("haproxy/haproxy.cfg"), site.read("reloads")]
    noted = len(site.read("haproxy.cfg.log"))
    site.write_files("third\n    no-such-keyword", "/shop")
    site.deploy()
    wait("the validation is repeated", lambda: site.read("haproxy.cfg.log")[noted:].count("haproxy has failed") > 1)
    assert [site.read("haproxy/haproxy.cfg"), site.read("reloads")] == before, "the broken file has had an effect"
    site.kill("haproxy")
    site.start_haproxy()
    site.expect("second", "/shop")
    site.write_files("third", "/shop")
    site.deploy()
    site.expect("third", "/shop")


def check_certificate(site: Site) -> None:
    site.new_certificate()
    site.run(site.block("cat fullchain.pem"))
    wait("HAProxy has the new certificate", site.serves_certificate)
    before = site.read("haproxy/site.pem")
    site.run("openssl genpkey -algorithm ec -pkeyopt ec_paramgen_curve:P-256 -out privkey.pem")
    site.run(site.block("cat fullchain.pem"))
    wait("the pair is refused", lambda: "sh has failed" in site.read("site.pem.log"))
    assert site.read("haproxy/site.pem") == before, "a certificate with another key has arrived"


def check_encrypted(site: Site) -> None:
    wait("HAProxy has the map", lambda: answer(site.plain, "/ada") == "sesame")
    site.encrypt("swordfish")
    site.deploy()
    wait("HAProxy has the new map", lambda: answer(site.plain, "/ada") == "swordfish")
    site.run("concord get prod/lb/users.map.age --raw | cmp - git/lb/users.map.age")


def check_keys(site: Site) -> None:
    site.kill("traefik.yaml")
    site.write_files("third", "/split")
    site.run("concord import git/lb/traefik.yaml --to-prefix split/")
    site.run("concord mirror traefik/dynamic/traefik.yaml --prefix split/ --once")
    site.expect("third", "/split")


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    site = Site(sys.argv[1])
    try:
        site.begin()
        for step in [check_change, check_broken, check_certificate, check_encrypted, check_keys]:
            print(step.__name__.removeprefix("check_"), flush=True)
            step(site)
    except BaseException:
        print(f"the logs are in {site.work}", file=sys.stderr)
        raise
    finally:
        for name in list(site.processes):
            site.kill(name)
    shutil.rmtree(site.work)
    print("all steps have passed")


if __name__ == "__main__":
    main()
