"""Stands in for systemd: `systemctl.py DIRECTORY enable|disable|reload|restart [--now] UNIT...`.

It reads the unit files from the directory, and keeps the log and the process id of each unit there. It ignores `User`.
It also ignores `Restart`, because a restart would hide that a service has ended.
"""

import configparser
import contextlib
import os
import pathlib
import re
import shlex
import signal
import subprocess
import sys

from checked_load import wait


def living_processes():
    """Returns the parent of each process that is no zombie, by its id."""
    parents = {}
    for file in pathlib.Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            state, parent = file.read_text().rpartition(")")[2].split()[:2]
            if state != "Z":
                parents[int(file.parent.name)] = int(parent)
    return parents


def family_of(pid):
    """Returns a living process and its descendants, parents first."""
    parents = living_processes()
    family = [pid] if pid in parents else []
    for member in family:
        family.extend(child for child, parent in parents.items() if parent == member)
    return family


def send(pids, kind):
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, kind)


class Unit:
    def __init__(self, directory, name):
        template, at, instance = name.partition("@")
        text = (directory / f"{template}{at}.service").read_text()
        sections = configparser.ConfigParser(interpolation=None)
        sections.read_string(text.replace("\\\n", " ").replace("%i", instance).replace("%H", "host"))
        self.name = name
        self.service = sections["Service"]
        self.log = directory / f"{name}.log"
        self.pid_file = directory / f"{name}.pid"
        lines = pathlib.Path(self.service["EnvironmentFile"]).read_text().splitlines()
        self.variables = {"PATH": os.environ["PATH"], "HOME": str(directory)}
        self.variables.update(line.split("=", 1) for line in lines)

    def processes(self):
        """The main process comes first."""
        return family_of(int(self.pid_file.read_text())) if self.pid_file.exists() else []

    def command(self, setting, **more):
        variables = self.variables | more
        words = shlex.split(self.service[setting])
        return [re.sub(r"\$\{(\w+)\}|^\$(\w+)$", lambda name: variables[name[1] or name[2]], word) for word in words]

    def enable(self):
        if self.processes():
            return
        with self.log.open("a") as log:
            options = {"cwd": self.service.get("WorkingDirectory", "/"), "stdout": log, "stderr": log}
            main = subprocess.Popen(self.command("ExecStart"), env=self.variables, start_new_session=True, **options)
        self.pid_file.write_text(str(main.pid))

    def reload(self):
        subprocess.run(self.command("ExecReload", MAINPID=str(self.processes()[0])), check=True)

    def disable(self):
        """Fails where systemd would need SIGKILL."""
        processes = self.processes()
        send(processes[:1] if self.service.get("KillMode") == "mixed" else processes, signal.SIGTERM)
        seconds = int(self.service.get("TimeoutStopSec", "90"))
        wait(f"{self.name} has stopped", lambda: living_processes().keys().isdisjoint(processes), seconds)
        self.pid_file.unlink(missing_ok=True)

    def restart(self):
        self.disable()
        self.enable()


def main():
    directory, verb, *names = (word for word in sys.argv[1:] if word != "--now")
    action = {"enable": Unit.enable, "disable": Unit.disable, "reload": Unit.reload, "restart": Unit.restart}[verb]
    for name in names:
        action(Unit(pathlib.Path(directory), name))


if __name__ == "__main__":
    main()
