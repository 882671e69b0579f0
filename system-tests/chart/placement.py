"""Checks where the real scheduler puts the pods of the chart, for test.py.

Each case has machines of its own, which are only objects of the API server. Each release has a namespace of its own.
Its pods never start, but keep their share of a machine, so that later releases find the machines unevenly used.
"""

from collections import Counter
from collections.abc import Callable
from typing import Any

ZONE = "topology.kubernetes.io/zone"
CONTROL_PLANE = {"key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule"}

# The test has no provisioner, so the scheduler must not wait for volumes.
SCHEDULER = {
    "apiVersion": "kubescheduler.config.k8s.io/v1",
    "kind": "KubeSchedulerConfiguration",
    "clientConnection": {"kubeconfig": "kubeconfig"},
    "leaderElection": {"leaderElect": False},
    "profiles": [{"plugins": {"multiPoint": {"disabled": [{"name": "VolumeBinding"}, {"name": "VolumeZone"}]}}}],
}


class Placement:
    def __init__(self, api: Callable[..., Any], install: Callable[[str], str], wait: Callable[..., None]) -> None:
        self.api, self.install, self.wait = api, install, wait
        # The zone of each machine.
        self.zones: dict[str, str] = {}
        self.releases = 0

    def add_machine(self, pool: str, zone: str = "", cores: int = 4, is_tainted: bool = False) -> None:
        name = f"{pool}-{len(self.zones)}"
        self.zones[name] = zone
        labels = {"kubernetes.io/hostname": name, "pool": pool} | ({ZONE: zone} if zone else {})
        room = {"cpu": str(cores), "memory": f"{cores * 4}Gi", "pods": "110"}
        spec = {"taints": [CONTROL_PLANE] if is_tainted else []}
        status = {"capacity": room, "allocatable": room}
        self.api("POST", "/nodes", {"metadata": {"name": name, "labels": labels}, "spec": spec, "status": status})

    def place(self, pool: str, count: int, flags: str = "") -> list[str]:
        """Installs a release on the machines of a pool. Returns the machine of each pod, or "" if it stays pending."""
        self.releases += 1
        namespace = f"placement-{self.releases}"
        self.install(
            f"--namespace {namespace} --create-namespace --set replicaCount={count},nodeSelector.pool={pool} {flags}"
        )

        def pods() -> list[Any]:
            return self.api("GET", f"/namespaces/{namespace}/pods")["items"]

        # The scheduler gives each pod a condition, whether it finds a machine or not.
        self.wait(
            f"the scheduler in {namespace}", lambda: sum("conditions" in pod["status"] for pod in pods()) == count
        )
        return [pod["spec"].get("nodeName", "") for pod in pods()]

    def expect(self, case: str, machines: list[str], by_machine: list[int], by_zone: list[int] | None = None) -> None:
        """Checks the numbers of pods on the machines and in the zones, in ascending order."""
        placed = [machine for machine in machines if machine]
        found = sorted(Counter(placed).values()), sorted(Counter(self.zones[machine] for machine in placed).values())
        assert found == (by_machine, by_zone or [len(placed)]), f"{case}: the pods are on {machines}"

    def check_zones(self) -> None:
        # The scheduler would otherwise prefer the large machines of one zone.
        for zone, cores in (("a", 32), ("b", 4), ("c", 4)):
            for _ in range(3):
                self.add_machine("zones", zone, cores)
        for _ in range(12):
            self.expect("three zones", self.place("zones", 3), [1, 1, 1], [1, 1, 1])
        self.expect("five pods in three zones", self.place("zones", 5), [1] * 5, [1, 2, 2])
        preferred = self.place("zones", 3, "--set whenUnsatisfiable=ScheduleAnyway")
        self.expect("three zones, only preferred", preferred, [1, 1, 1], [1, 1, 1])

    def check_without_zones(self) -> None:
        for cores in (64, 2, 2):
            self.add_machine("plain", cores=cores)
        for rule in ("DoNotSchedule", "ScheduleAnyway"):
            self.expect(f"no zones, {rule}", self.place("plain", 3, f"--set whenUnsatisfiable={rule}"), [1, 1, 1])

    def check_taints(self) -> None:
        for is_tainted in (True, False, False):
            self.add_machine("tainted", is_tainted=is_tainted)
        self.expect("a control plane and two workers", self.place("tainted", 3), [1, 2])
        tolerated = self.place("tainted", 3, f"--set tolerations[0].key={CONTROL_PLANE['key']}")
        self.expect("a tolerated control plane", tolerated, [1, 1, 1])
        self.add_machine("tainted")
        self.expect("a control plane and three workers", self.place("tainted", 5), [1, 2, 2])

    def check_own_rules(self) -> None:
        for zone in "aab":
            self.add_machine("two-zones", zone)
        self.expect("two zones", self.place("two-zones", 3), [1, 1, 1], [1, 2])
        rule = f'{{"topologyKey":"{ZONE}","whenUnsatisfiable":"DoNotSchedule","minDomains":3}}'
        required = self.place("two-zones", 3, f"--set-json topologySpreadConstraints=[{rule}]")
        self.expect("three zones required", required, [1, 1], [1, 1])
        terms = "affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms"
        rule = f'{{"matchExpressions":[{{"key":"{ZONE}","operator":"In","values":["a"]}}]}}'
        self.expect("an affinity for one zone", self.place("two-zones", 3, f"--set-json {terms}=[{rule}]"), [1, 2], [3])

    def check(self) -> None:
        self.check_zones()
        self.check_without_zones()
        self.check_taints()
        self.check_own_rules()
        print(f"placement: {self.releases} releases on {len(self.zones)} machines", flush=True)
