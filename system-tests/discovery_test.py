#!/usr/bin/env python3
"""Lets Prometheus and nginx follow a service, with the examples of the manual:

system-tests/discovery_test.py PROGRAM
"""

import contextlib
import http.client
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import urllib.request

from checked_load import call, wait

PAGE = pathlib.Path(__file__).parents[1] / "docs/guide/discovery-deploy.md"
NGINX = """daemon off;
pid nginx.pid;
events {}
http {
    access_log off;
    client_body_temp_path temp;
    fastcgi_temp_path temp;
    proxy_temp_path temp;
    scgi_temp_path temp;
    uwsgi_temp_path temp;
    %s
}
"""


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as free:
        return free.getsockname()[1]


def get(url, timeout=5):
    """Returns the status and the text of an answer."""
    try:
        with urllib.request.urlopen(url, timeout=timeout) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, ""
    except (OSError, http.client.HTTPException):
        return None, ""


class Site:
    """The processes of the test. Each has a process group of its own."""

    def __init__(self, program):
        self.work = pathlib.Path(tempfile.mkdtemp())
        self.node, self.proxy, self.monitor = (f"127.0.0.1:{free_port()}" for _ in range(3))
        self.processes, self.ports = {}, {}
        tools = self.work / "bin"
        tools.mkdir()
        (tools / "concord").symlink_to(os.path.abspath(program))
        # The manual's `nginx -s reload` must reach this test's nginx, and no other.
        nginx = shutil.which("nginx") or sys.exit("nginx is not on the PATH")
        (tools / "nginx").write_text(f'#!/bin/sh\nexec {nginx} -p {self.work} -c nginx.conf -e nginx.log "$@"\n')
        (tools / "nginx").chmod(0o755)
        self.variables = {"PATH": f"{tools}:{os.environ['PATH']}", "CONCORD_ENDPOINTS": self.node}

    def example(self, containing):
        """Returns the one example of the manual with this text, with the test's addresses and directory."""
        blocks = re.findall(r"^```\w+\n(.*?)^```", PAGE.read_text(), re.MULTILINE | re.DOTALL)
        [text] = [block for block in blocks if containing in block]
        text = text.replace("127.0.0.1:4000", self.node).replace("listen 80;", f"listen {self.proxy};")
        text = text.replace("127.0.0.1:8001", f"127.0.0.1:{free_port()}").replace("/usr/local/bin/", "")
        return text.replace("/etc/nginx", str(self.work)).replace("/etc/web", str(self.work))

    def start(self, name, script, directory="."):
        with open(self.work / f"{name}.log", "a") as log:
            options = {"cwd": self.work / directory, "env": self.variables, "stdout": log, "stderr": log}
            self.processes[name] = subprocess.Popen(["sh", "-c", script], start_new_session=True, **options)

    def kill(self, name):
        process = self.processes.pop(name)
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()

    def start_node(self):
        self.start("node", f"concord start --http {self.node}")
        wait("the node is ready", lambda: call(self.node, "GET", "/ready"))

    def start_nginx(self):
        (self.work / "nginx.conf").write_text(NGINX % self.example("upstream web"))
        self.start("nginx", "nginx")

    def start_mirror(self):
        """Runs the command of the unit, without a token."""
        (self.work / "upstreams.py").write_text(self.example("import ipaddress"))
        [command] = re.findall(r"^ExecStart=(.*)", self.example("--service web").replace("\\\n", ""), re.MULTILINE)
        self.start("mirror", re.sub(r"--token-file \S+", "", command))

    def start_prometheus(self):
        (self.work / "prometheus.yml").write_text("global: {scrape_interval: 1s}\n" + self.example("scrape_configs"))
        flags = f"--config.file prometheus.yml --storage.tsdb.path series --web.listen-address {self.monitor}"
        self.start("prometheus", f"prometheus {flags}")

    def start_instance(self, name, instance, labels=None):
        """Runs the manual's web server, which answers with `name`."""
        (self.work / name).mkdir()
        (self.work / name / "index.html").write_text(name)
        (self.work / name / "metrics").write_text("requests 1\n")
        port = self.ports[name] = free_port()
        address = f"127.0.0.1:{port}"
        value = json.dumps({"address": address, "labels": labels}) if labels else address
        command = self.example("http.server").replace("8080", str(port))
        self.start(name, "exec " + command.replace(f" b {address} ", f" {instance} '{value}' "), name)

    def targets(self):
        status, text = get(f"http://{self.monitor}/api/v1/targets")
        return json.loads(text)["data"]["activeTargets"] if status == 200 else []

    def upstreams(self):
        file = self.work / "web-servers.conf"
        return sorted(map(int, re.findall(r":(\d+) ", file.read_text()))) if file.exists() else None

    def expect_nginx(self, names):
        # nginx hides a dead instance by trying the next one, so its answers alone prove too little.
        ports = sorted(self.ports[name] for name in names)
        wait(f"nginx's file has {names}", lambda: self.upstreams() == ports)
        answers = {(200, name) for name in names} or {(502, "")}
        wait(f"nginx serves {names}", lambda: {get(f"http://{self.proxy}/") for _ in range(12)} == answers)

    def expect(self, step, **instances):
        """Waits until both programs use exactly these servers, given by the names of their instances."""
        self.expect_nginx(list(instances.values()))
        urls = {(one, f"http://127.0.0.1:{self.ports[name]}/metrics", "up") for one, name in instances.items()}
        wait(
            f"Prometheus scrapes {instances}",
            lambda: {(one["labels"]["instance"], one["scrapeUrl"], one["health"]) for one in self.targets()} == urls,
        )
        print(f"{step}: both follow", flush=True)

    @contextlib.contextmanager
    def registered(self, values):
        lease = call(self.node, "POST", "/leases", {"ttl": "10m"})["id"]
        for number, value in enumerate(values):
            body = {"value": value, "lease": lease}
            assert call(self.node, "PUT", f"/services/web/instances/bad-{number}", body), value
        yield
        assert call(self.node, "DELETE", f"/leases/{lease}")


def check_curl(site):
    script = site.example("keep_alive")
    output = subprocess.run(["sh", "-ec", script], env=site.variables, check=True, stdout=subprocess.PIPE, text=True)
    assert output.stdout.count('"value":"10.0.0.1:8080"') == 2, output.stdout
    assert call(site.node, "GET", "/services/web") == {"instances": []}
    print("curl: registers, renews, lists and deregisters", flush=True)


def check_values_that_nginx_rejects(site):
    """Prometheus would take some of these for addresses, so it does not run yet."""
    with site.registered(["no-such-host.invalid:80", "127.0.0.256:80", "127.0.0.1:0", "127.0.0.1"]):
        site.start_instance("first", "a")
        site.expect_nginx(["first"])
    print("addresses that would fail a reload: nginx follows", flush=True)


def values_without_address(site):
    address = f"127.0.0.1:{site.ports['first']}"
    nested = address
    for _ in range(126):
        nested = {"address": nested}
    texts = ["", "}", f"{address}; }} server {{", f"{address} down", f"{address}\nserver", "127.0.0.1:65536"]
    return [*texts, '{"a":' * 5000, 7, None, [address], {}, {"address": 7}, {"address": f"{address};"}, nested]


def check_instances(site):
    with site.registered(values_without_address(site)):
        site.start_instance("second", "b", {"zone": 'a"\n', "no name": "x"})
        site.expect("an instance comes, beside values without an address", a="first", b="second")
    assert {"instance": "b", "job": "web", "zone": 'a"\n'} in [one["labels"] for one in site.targets()]

    site.kill("first")
    site.expect("an instance is killed", b="second")

    site.start_instance("third", "b")
    site.expect("an instance is replaced", b="third")
    assert site.processes["second"].wait(60) != 0
    assert get(f"http://127.0.0.1:{site.ports['second']}/")[0] is None, "the replaced command still runs"


def check_restarts(site):
    site.kill("mirror")
    site.start_instance("fourth", "c")
    wait("the instance is listed", lambda: len(call(site.node, "GET", "/services/web")["instances"]) == 2)
    site.expect_nginx(["third"])
    site.start_mirror()
    site.expect("the mirror is killed and started", b="third", c="fourth")

    site.kill("node")
    site.kill("nginx")
    site.start_nginx()
    failures = re.compile(r"^prometheus_sd_http_failures_total [1-9]", re.MULTILINE)
    wait("Prometheus misses the node", lambda: failures.search(get(f"http://{site.monitor}/metrics")[1]))
    site.expect("the node is killed, and nginx restarts", b="third", c="fourth")

    site.start_node()
    site.kill("prometheus")
    site.start_prometheus()
    site.start_instance("fifth", "d")
    site.expect("the node returns, and Prometheus restarts", b="third", c="fourth", d="fifth")

    for name in ("third", "fourth", "fifth"):
        site.processes[name].terminate()
    site.expect("all instances stop")
    subprocess.run(["nginx", "-t", "-q"], env=site.variables, check=True)


def main():
    site = Site(sys.argv[1])
    try:
        site.start_node()
        check_curl(site)
        site.start_nginx()
        wait("nginx starts without a list", lambda: get(f"http://{site.proxy}/")[0] == 502)
        site.start_mirror()
        site.expect_nginx([])
        check_values_that_nginx_rejects(site)
        site.start_prometheus()
        check_instances(site)
        check_restarts(site)
    except BaseException:
        print(f"the logs are in {site.work}", file=sys.stderr)
        raise
    finally:
        for name in list(site.processes):
            site.kill(name)
    shutil.rmtree(site.work)


if __name__ == "__main__":
    main()
