#!/usr/bin/env python3
"""Runs the commands, variables and probes of the rendered chart as plain processes.

The cluster goes through 1, 3, 5 and 3 nodes and a lost volume, with TLS, client certificates and the etcd port.
It takes about two minutes, in network and mount namespaces of its own. It needs helm, openssl, ip and PyYAML:

    unshare --map-root-user --net --mount deploy/helm/test.py target/debug/concord
"""

import base64
import json
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
import time
import urllib.request

import yaml

PROGRAM = os.path.abspath(sys.argv[1])
CHART = pathlib.Path(__file__).resolve().parent / "concord"
VALUES = "tls.mode=certManager,tls.issuerRef.name=ca,tls.requireClientCertificates=true,etcd.enabled=true,backup.interval=1h"
DOMAIN = "concord-peers.default.svc.cluster.local"
work = pathlib.Path(tempfile.mkdtemp())
pods = {}


def run(*words, **options):
    return subprocess.run(words, check=True, capture_output=True, text=True, cwd=work, **options).stdout


def render(count):
    text = run("helm", "template", "concord", CHART, "--namespace=default", f"--set=replicaCount={count},{VALUES}")
    return {part["kind"]: part for part in yaml.safe_load_all(text) if part}


def container(workload):
    return workload["spec"]["template"]["spec"]["containers"][0]


def command(chart, kind, number=0):
    """Returns the arguments and variables of a container. Each pod has a loopback address and a directory."""
    def here(text):
        text = text.replace("$(POD_NAME)", f"concord-{number}").replace("0.0.0.0", f"127.0.1.{number}")
        return text.replace("/etc/concord", str(work)).replace("/data/", f"{work}/volume-{number}/")

    found = container(chart[kind])
    variables = {item["name"]: here(item["value"]) for item in found["env"] if "value" in item}
    if kind == "StatefulSet":
        variables["CONCORD_PEERS_SEEDS"] = chart["ConfigMap"]["data"]["seeds"]
    return [PROGRAM, *map(here, found["args"])], variables


def start(chart, number):
    (work / f"volume-{number}").mkdir(exist_ok=True)
    words, variables = command(chart, "StatefulSet", number)
    with open(work / f"pod-{number}.log", "a") as log:
        pods[number] = subprocess.Popen(words, env=variables, stdout=log, stderr=log)


def delete(number):
    pod = pods.pop(number)
    pod.kill()
    pod.wait()
    shutil.rmtree(work / f"volume-{number}")


def client(chart, *words):
    arguments = [PROGRAM, *words, "--token-file", work / "secrets/root-token", "--output", "json"]
    return json.loads(run(*arguments, env=command(chart, "Job")[1]))


def wait_for_probes(chart):
    node, deadline = container(chart["StatefulSet"]), time.monotonic() + 120
    ports = {port["name"]: port["containerPort"] for port in node["ports"]}
    for number in pods:
        for probe in (node[name]["httpGet"] for name in ("startupProbe", "livenessProbe", "readinessProbe")):
            while True:
                try:
                    urllib.request.urlopen(f"http://127.0.1.{number}:{ports[probe['port']]}{probe['path']}")
                    break
                except OSError as error:
                    assert time.monotonic() < deadline, f"pod {number}, {probe}: {error}; see {work}"
                    time.sleep(0.2)
        urllib.request.urlopen(f"http://127.0.1.{number}:{ports['metrics']}/metrics")


def check(chart, step, written):
    began = time.monotonic()
    wait_for_probes(chart)
    members = client(chart, "members")["members"]
    assert [member["voter"] for member in members] == [True] * len(pods), members
    written.append(step)
    client(chart, "put", f"step:{len(written)}", step)
    for number, value in enumerate(written, 1):
        assert client(chart, "get", f"step:{number}")["value"] == value
    print(f"{step}: {len(members)} voters after {time.monotonic() - began:.0f} s")


def prepare(chart):
    """Does the work of the network of Kubernetes, of its secrets, and of cert-manager."""
    run("ip", "link", "set", "lo", "up")
    (work / "hosts").write_text("".join(f"127.0.1.{number} concord-{number}.{DOMAIN}\n" for number in range(1, 6)))
    run("mount", "--bind", "hosts", "/etc/hosts")
    for folder in ("secrets", "tls"):
        (work / folder).mkdir()
    for name, value in chart["Secret"]["data"].items():
        (work / "secrets" / name).write_bytes(base64.b64decode(value))
    names = ",".join(f"DNS:{name}" for name in chart["Certificate"]["spec"]["dnsNames"])
    new = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256".split()
    run(*new, "-subj", "/CN=ca", "-keyout", "ca.key", "-out", "tls/ca.crt")
    extensions = [f"subjectAltName={names}", "extendedKeyUsage=serverAuth,clientAuth", "basicConstraints=CA:FALSE"]
    added = [word for extension in extensions for word in ("-addext", extension)]
    run(*new, "-subj", "/O=concord", "-CA", "tls/ca.crt", "-CAkey", "ca.key", "-keyout", "tls/tls.key", "-out", "tls/tls.crt", *added)
    for file in [*work.glob("secrets/*"), *work.glob("tls/*")]:
        file.chmod(0o440)


def main():
    written = []
    prepare(render(1))
    for count in (1, 3, 5, 3):
        chart = render(count)
        if pods:
            words, variables = command(chart, "Job")
            run(*words, env=variables)
        for number in set(pods) - set(range(1, count + 1)):
            delete(number)
        for number in set(range(1, count + 1)) - set(pods):
            start(chart, number)
        check(chart, f"replicaCount {count}", written)
    delete(1)
    start(chart, 1)
    check(chart, "a lost volume", written)
    shutil.rmtree(work)


try:
    main()
except subprocess.CalledProcessError as error:
    sys.exit(f"{error}\n{error.stderr}\nsee {work}")
finally:
    for pod in pods.values():
        pod.kill()
