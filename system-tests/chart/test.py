#!/usr/bin/env python3
"""Places, installs, scales, pauses and rolls back the chart, with the real control plane of Kubernetes.

The pods are plain processes (kubelet.py), with TLS, client certificates and the etcd port. The test takes about eight
minutes, in network and mount namespaces of its own. It needs Helm 4, kubectl, kube-apiserver, kube-controller-manager,
kube-scheduler, openssl and ip:

    unshare --map-root-user --net --mount system-tests/chart/test.py target/debug/concord

With the further argument `placement`, it only checks where the scheduler puts the pods (placement.py).
"""

import base64
import json
import os
import pathlib
import re
import shutil
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.request

from kubelet import Kubelet, is_ready
from placement import SCHEDULER, Placement

PROGRAM = os.path.abspath(sys.argv[1])
CHART = pathlib.Path(__file__).resolve().parents[2] / "deploy/helm/concord"
VALUES = "tls.mode=secret,tls.secretName=tls,tls.requireClientCertificates=true,etcd.enabled=true,backup.interval=1h"
DOMAIN = "concord-peers.default.svc.cluster.local"
SERVER = "https://127.0.0.1:6443"
work = pathlib.Path(tempfile.mkdtemp())
os.environ.update(KUBECONFIG=str(work / "kubeconfig"), PATH=f"{work}/bin:{os.environ['PATH']}")
servers, written = [], []


def run(line, check=True):
    done = subprocess.run(line.split(), capture_output=True, text=True, cwd=work)
    assert done.returncode == 0 or not check, f"{line}: {done.stderr}"
    return done.stdout


def spawn(line):
    with open(work / f"{line.split()[0]}.log", "a") as log:
        servers.append(subprocess.Popen(line.split(), cwd=work, stdout=log, stderr=log))
    return servers[-1]


def api(method, path, body=None):
    kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
    headers = {"authorization": "Bearer admin", "content-type": kind}
    url = f"{SERVER}/api/v1{path if path.startswith('/') else f'/namespaces/default/{path}'}"
    request = urllib.request.Request(url, body and json.dumps(body).encode(), headers, method=method)
    return json.load(urllib.request.urlopen(request, context=ssl.create_default_context(cafile=work / "ca.crt")))


kubelet = Kubelet(api, work)


def wait(what, condition, step=kubelet.step):
    deadline = time.monotonic() + 240
    while not condition():
        assert time.monotonic() < deadline, what
        step()
        time.sleep(0.5)


def prepare():
    """Makes the network and the certificates, and starts Kubernetes on a store of Concord."""
    assert "UP" not in run("ip link show lo"), "run this test in a new network namespace"
    run("ip link set lo up")
    hosts = "".join(f"127.0.1.{number} concord-{number}.{DOMAIN}\n" for number in range(1, 8))
    (work / "hosts").write_text(f"127.0.0.1 localhost\n{hosts}")
    run("mount --bind hosts /etc/hosts")
    (work / "bin").mkdir()
    (work / "bin/concord").symlink_to(PROGRAM)
    (work / "tokens").write_text("admin,admin,1,system:masters\n")
    rendered = run(f"helm template concord {CHART} --set tls.mode=certManager,tls.issuerRef.name=ca")
    assert "pre-upgrade" not in rendered, "Argo CD would run the job before the first installation"
    names = ",".join(f"DNS:{name}" for name in json.loads(re.search("dnsNames: (.*)", rendered)[1]))
    new = "openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256"
    run(f"{new} -subj /CN=ca -keyout ca.key -out ca.crt")
    run(f"""{new} -subj /O=concord -CA ca.crt -CAkey ca.key -keyout tls.key -out tls.crt
        -addext basicConstraints=CA:FALSE
        -addext subjectAltName={names},IP:127.0.0.1 -addext extendedKeyUsage=serverAuth,clientAuth""")
    run(f"kubectl config set-cluster test --server {SERVER} --certificate-authority ca.crt")
    run("kubectl config set-credentials test --token admin")
    run("kubectl config set-context test --cluster test --user test")
    run("kubectl config use-context test")
    spawn("concord etcd --data-dir kubernetes")
    spawn("""kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address 127.0.0.1 --advertise-address 127.0.0.1
        --endpoint-reconciler-type none --service-cluster-ip-range 127.0.2.0/24 --tls-cert-file tls.crt
        --tls-private-key-file tls.key --token-auth-file tokens --service-account-issuer test
        --service-account-key-file ca.crt --service-account-signing-key-file ca.key
        --disable-admission-plugins TaintNodesByCondition""")
    wait("the API server", lambda: run("kubectl get --raw /readyz", check=False) == "ok", lambda: time.sleep(2))
    spawn("""kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0
        --controllers statefulset,job,garbagecollector,serviceaccount,pvc-protection""")
    (work / "scheduler.json").write_text(json.dumps(SCHEDULER))
    spawn("kube-scheduler --config scheduler.json --secure-port 0")
    run("kubectl create secret generic tls --from-file tls.crt --from-file tls.key --from-file ca.crt")


def helm(line, succeeds=True):
    process = spawn(f"helm {line}")
    wait(line, lambda: process.poll() is not None)
    assert (process.returncode == 0) == succeeds, line


def upgrade(values, flags="", succeeds=True):
    helm(f"upgrade concord {CHART} --reuse-values --set {values} {flags}", succeeds)


def client(line, number=1):
    os.environ["CONCORD_TOKEN"] = base64.b64decode(api("GET", "secrets/concord")["data"]["root-token"]).decode()
    tls = "--ca-cert ca.crt --client-cert tls.crt --client-key tls.key"
    return json.loads(
        run(f"concord {line} --endpoints https://concord-{number}.{DOMAIN}:4000 {tls} -o json", False) or "{}"
    )


def is_settled(count, voters):
    pods = api("GET", "pods?labelSelector=app.kubernetes.io/name=concord")["items"]
    if len(pods) != count or not all(is_ready(pod) and "deletionTimestamp" not in pod["metadata"] for pod in pods):
        return False
    if len({pod["metadata"]["labels"]["controller-revision-hash"] for pod in pods}) != 1:
        return count == 0
    return [one["answers"] for one in client("members").get("members", []) if one["voter"]] == [True] * voters


def check(step, count, voters):
    began = time.monotonic()
    wait(f"{step}: {count} ready pods and {voters} voters", lambda: is_settled(count, voters))
    if count:
        written.append(f"step:{len(written):02}")
        assert client(f"put {written[-1]} done"), step
    for number in range(1, count + 1):
        assert [item["key"] for item in client("scan step:", number)["items"]] == written, step
        urllib.request.urlopen(f"http://127.0.1.{number}:9568/metrics")
    print(f"{step}: {count} pods and {voters} voters after {time.monotonic() - began:.0f} s", flush=True)


def scale(*counts):
    for count in counts:
        run(f"kubectl scale statefulset concord --replicas {count}")
        check("kubectl scale", count, min(count, 3))


def main():
    prepare()
    Placement(api, lambda line: run(f"helm install concord {CHART} {line}"), wait).check()
    if sys.argv[2:] == ["placement"]:
        return
    helm(f"install concord {CHART} --set replicaCount=1,{VALUES}")
    check("installation", 1, 1)
    kubelet.stuck = {"concord-3"}
    upgrade("replicaCount=3", "--atomic --timeout 30s", succeeds=False)
    check("a failed scale-up", 1, 1)
    kubelet.stuck = set()
    upgrade("replicaCount=3")
    check("helm upgrade", 3, 3)
    # Scaling to 0 hides that kubectl takes the field `replicas` from Helm, so it comes last.
    scale(6, 3)
    upgrade("replicaCount=5", succeeds=False)
    assert "conflict with" in (work / "helm.log").read_text(), "Helm fails for another reason than the manual gives"
    upgrade("replicaCount=5", "--force-conflicts")
    check("helm upgrade", 5, 5)
    run("kubectl delete --wait=false pvc/data-concord-4 pvc/data-concord-5 pod/concord-4 pod/concord-5")
    check("two lost volumes", 5, 5)
    upgrade("replicaCount=3")
    check("helm upgrade", 3, 3)
    scale(0, 3)
    helm("rollback concord 1 --force-conflicts")
    check("helm rollback", 1, 1)
    assert len(api("GET", "persistentvolumeclaims")["items"]) == 6, "scaling has deleted a volume"


try:
    main()
except AssertionError as error:
    sys.exit(f"failed: {error}\nsee the logs in {work}")
finally:
    for process in [*servers, *kubelet.processes.values()]:
        process.kill()
        process.wait()
shutil.rmtree(work)
