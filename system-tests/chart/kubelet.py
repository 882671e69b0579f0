"""A stand-in for the kubelet, for test.py. It runs the pods of an API server as plain processes.

Pod N has the address 127.0.1.N. A volume is a directory that is named after the uid of its claim.
"""

import base64
import subprocess
import urllib.error
import urllib.request


class Kubelet:
    def __init__(self, api, work):
        self.api, self.work = api, work
        self.processes, self.stopping = {}, set()
        # The names of pods that never start, as if their image could not be pulled.
        self.stuck = set()

    def step(self):
        for pod in self.api("GET", "pods")["items"]:
            try:
                self.reconcile(pod)
            except urllib.error.HTTPError as error:
                # A controller has changed the object meanwhile.
                if error.code not in (404, 409):
                    raise

    def reconcile(self, pod):
        name, uid = pod["metadata"]["name"], pod["metadata"]["uid"]
        process = self.processes.get(uid)
        runs = process and process.poll() is None
        if "deletionTimestamp" in pod["metadata"]:
            if not runs:
                self.api("DELETE", f"pods/{name}", {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}})
            elif uid not in self.stopping:
                self.stopping.add(uid)
                process.terminate()
        elif name in self.stuck or "nodeName" not in pod["spec"]:
            pass
        elif runs:
            self.report(pod, "Running", all(probe(pod, kind) for kind in ("startup", "liveness", "readiness")))
        elif process and pod["spec"]["restartPolicy"] == "Never":
            self.report(pod, "Failed" if process.returncode else "Succeeded", False)
        else:
            self.processes[uid] = self.start(pod)

    def report(self, pod, phase, ready):
        if (pod["status"]["phase"], is_ready(pod)) != (phase, ready):
            status = {"phase": phase, "conditions": [{"type": "Ready", "status": str(ready)}]}
            self.api("PATCH", f"pods/{pod['metadata']['name']}/status", {"status": status})

    def start(self, pod):
        name, container = pod["metadata"]["name"], pod["spec"]["containers"][0]
        volumes = {volume["name"]: volume for volume in pod["spec"]["volumes"]}
        places = {
            mount["mountPath"] + "/": f"{self.mount(volumes[mount['name']])}/" for mount in container["volumeMounts"]
        }
        places |= {"$(POD_NAME)": name, "0.0.0.0": address(pod)}

        def here(text):
            for place, ours in places.items():
                text = text.replace(place, ours)
            return text

        variables = {"PATH": f"{self.work}/bin:/usr/bin:/bin"}
        for item in container["env"]:
            source = item.get("valueFrom", {}).get("configMapKeyRef")
            found = source and self.api("GET", f"configmaps/{source['name']}")["data"][source["key"]]
            variables[item["name"]] = found or here(item.get("value", ""))
        words = [here(word) for word in container.get("command", ["concord"]) + container["args"]]
        with open(self.work / f"{name}.log", "a") as log:
            return subprocess.Popen(words, env=variables, stdout=log, stderr=log)

    def mount(self, volume):
        if "secret" in volume:
            found = self.api("GET", f"secrets/{volume['secret']['secretName']}")
        else:
            found = self.api("GET", f"persistentvolumeclaims/{volume['persistentVolumeClaim']['claimName']}")
        directory = self.work / found["metadata"]["uid"]
        if not directory.exists():
            directory.mkdir()
            for name, value in found.get("data", {}).items():
                (directory / name).write_bytes(base64.b64decode(value))
                (directory / name).chmod(volume["secret"]["defaultMode"])
        return directory


def address(pod):
    return "127.0.1." + pod["metadata"]["name"].rpartition("-")[2]


def is_ready(pod):
    return any((one["type"], one["status"]) == ("Ready", "True") for one in pod["status"].get("conditions", []))


def probe(pod, kind):
    container = pod["spec"]["containers"][0]
    if not (get := container.get(f"{kind}Probe", {}).get("httpGet")):
        return True
    port = next(port["containerPort"] for port in container["ports"] if port["name"] == get["port"])
    try:
        return bool(urllib.request.urlopen(f"http://{address(pod)}:{port}{get['path']}", timeout=1).read())
    except OSError:
        return False
