"""A server made of dicts that answers the agent's requests, for trying the runner without any server."""

import base64
import json
import zlib
from dataclasses import asdict, dataclass, field
from hashlib import sha256
from typing import Any

from holdfast.core import agent
from holdfast.core.contract.probes import Output
from tests.support.fake_wire import FakeWire

Data = dict[str, Any]
LEDGER = {"files": {}, "units": {}, "owed": {}, "archives": [], "vault": "", "design": "", "state": {}}


@dataclass
class Machine:
    """State of one server: files by path, packages, units that run, and what was done in which order."""

    name: str
    files: dict[str, str] = field(default_factory=dict)
    packages: set[str] = field(default_factory=set)
    running: set[str] = field(default_factory=set)
    others: set[str] = field(default_factory=set)
    ledger: Data = field(
        default_factory=lambda: {
            "files": {},
            "units": {},
            "owed": {},
            "archives": [],
            "vault": "",
            "design": "",
            "state": {},
        }
    )
    # Services that are not ours, as `service.units.foreign` tells them; they run while they are in ``running``.
    foreign: list[Data] = field(default_factory=list)
    # Units that run what an update has replaced; a restart asked for mends that.
    outdated: set[str] = field(default_factory=set)
    # Archives that are not as they came, by key, with the state that a look tells; unpacking mends that.
    damaged: dict[str, Data] = field(default_factory=dict)
    done: list[str] = field(default_factory=list)
    restarted: list[str] = field(default_factory=list)
    probes: dict[str, Data] = field(default_factory=dict)
    # From the moment when the part of this key is done, these probes answer so.
    probes_after: dict[str, dict[str, Data]] = field(default_factory=dict)
    fails_at: str = ""
    # Doing the part of this key leaves a restart of the unit owed; while one is owed, probes say so and fail.
    owes_after: dict[str, str] = field(default_factory=dict)
    waits_while_owed: dict[str, str] = field(default_factory=dict)
    # Doing the part of the first key brings the state of the second about.
    makes_needless: dict[str, str] = field(default_factory=dict)
    # What the task of these words brings about.
    brings: dict[str, set[str]] = field(default_factory=dict)
    # Who has the lock; what a task that runs here belongs to; whether the connection is lost while one runs.
    owner: Data = field(default_factory=dict)
    task: Data = field(default_factory=dict)
    loses_operator: bool = False
    # The sealed state of the cluster, by name; whether only root may read it.
    kept: dict[str, str] = field(default_factory=dict)
    private: bool = False
    # What a storage elsewhere gives this machine.
    stored: dict[str, str] = field(default_factory=dict)
    # What it answers to questions that only look, by their name.
    tells: dict[str, Data] = field(default_factory=dict)
    # What came after the last request.
    heard: bytes = b""
    task_ends: Data = field(default_factory=lambda: {"exit_code": 0, "last_lines": [], "summary": ""})

    def wire(self) -> FakeWire:
        """An open wire to this machine."""
        return FakeWire(self.name, self.answer)

    def answer(self, argv: tuple[str, ...], stdin: bytes) -> Output:
        """Answer a request of the agent as the helper on a server would; any other command succeeds."""
        if argv != agent.ARGV:
            self.done.append(" ".join(argv))
            return Output(0)
        first, _, self.heard = stdin.partition(b"\n")
        request = json.loads(zlib.decompress(base64.b64decode(first.split()[1])))["request"]
        asked = {
            "look": self._look,
            "unpack": self._unpack,
            "act": self._act,
            "retire": self._retire,
            "observe": self._observe,
            "survey": self._survey,
            "evidence": self._evidence,
            "hold": self._hold,
            "task": self._task,
            "state": self._state_kept,
            "storage": self._storage,
            "data_command": self._data_command,
            "disk_traffic": self._disk_traffic,
        }
        told = self.tells.get(request["ask"])
        events = [{"event": "answer", "answer": told}] if told else asked[request["ask"]](request)
        return Output(0, "".join(json.dumps(event) + "\n" for event in events))

    def _data_command(self, request: Data) -> list[Data]:
        output = self.answer(tuple(request["argv"]), request["stdin"].encode())
        return [{"event": "answer", "answer": asdict(output)}]

    def _disk_traffic(self, _request: Data) -> list[Data]:
        return [{"event": "answer", "answer": {"disk_bytes": 0}}]

    def _look(self, request: Data) -> list[Data]:
        states = {part["key"]: self._state(part) for part in request["parts"]}
        wanted = {part.get("path") for part in request["parts"]}
        extra = {path: self._digest(path) for path in self.ledger["files"] if path not in wanted}
        foreign = [each for each in self.foreign if each["unit"] in self.running] if "claims" in request else []
        answer = {"states": states, "obsolete_files": extra, "ledger": self.ledger, "foreign_services": foreign}
        return [{"event": "answer", "answer": answer}]

    def _state(self, part: Data) -> Data:
        if part["key"] in self.damaged:
            return self.damaged[part["key"]]
        if part["kind"] == "package":
            return {"state": "same" if part["name"] in self.packages else "absent"}
        if part["kind"] == "unit":
            there = (part["name"] in self.running) == part["running"]
            if there:
                return {"state": "same"} | ({"outdated": "lib.so"} if part["name"] in self.outdated else {})
            return {"state": "differs", "reason": "not running", "active": False}
        if part["kind"] != "file":
            return {"state": "same" if part["key"] in self.others else "absent"}
        if part["path"] not in self.files:
            return {"state": "absent"}
        present = self._digest(part["path"])
        if present == part["sha256"]:
            return {"state": "same", "sha256": present}
        return {"state": "differs", "reason": "content", "sha256": present, "text": self.files[part["path"]]}

    def _digest(self, path: str) -> str:
        return sha256(self.files[path].encode()).hexdigest() if path in self.files else ""

    def _act(self, request: Data) -> list[Data]:
        self.ledger |= {
            key: request[key] for key in ("vault", "design", "design_version", "version", "format") if key in request
        }
        for path in request["remove"]:
            self.files.pop(path, None)
            self.ledger["files"].pop(path)
        for unit in request["stop"]:
            self.running.discard(unit)
            self.ledger["units"].pop(unit, None)
        for member in request["members"]:
            self.outdated -= set(member["restart"])
            self.restarted += member["restart"]
            for part in member["parts"]:
                if part["key"] == self.fails_at:
                    return [{"event": "failed", "reason": f"{part['key']} cannot be done"}]
                self._do(member["name"], part)
        return [{"event": "answer", "answer": {}}]

    def _retire(self, request: Data) -> list[Data]:
        self.done.append(f"retire {request.get('member', self.name)}")
        for unit, entry in list(self.ledger["units"].items()):
            if request.get("member") in (None, entry["member"]):
                self.running.discard(unit)
                del self.ledger["units"][unit]
        if "member" not in request:
            self.files, self.kept, self.ledger = {}, {}, Machine(self.name).ledger
        return [{"event": "answer", "answer": {"kept_files": []}}]

    def _unpack(self, request: Data) -> list[Data]:
        key = f"archive:{request['path']}"
        if key == self.fails_at:
            return [{"event": "failed", "reason": f"{key} cannot be done"}]
        self.done.append(key)
        self.others.add(key)
        self.damaged.pop(key, None)
        return [{"event": "answer", "answer": {}}]

    def _do(self, member: str, part: Data) -> None:
        if part["kind"] == "step" and part["key"] in self.others:
            return
        # What was done once for all members is only marked here.
        self.done.append("mark" if part["kind"] == "once" else part["key"])
        if part["key"] in self.makes_needless:
            self.others.add(self.makes_needless[part["key"]])
        self.probes |= self.probes_after.get(part["key"], {})
        if part["key"] in self.owes_after:
            self.ledger["owed"][self.owes_after[part["key"]]] = "restart"
        elif part["kind"] == "unit":
            self.ledger["owed"].pop(part["name"], None)
        if part["kind"] == "file":
            self.files[part["path"]] = part["content"]
            self.ledger["files"][part["path"]] = {"sha256": self._digest(part["path"]), "member": member}
        elif part["kind"] == "package":
            self.packages.add(part["name"])
        elif part["kind"] == "unit" and part["running"]:
            self.running.add(part["name"])
            self.ledger["units"][part["name"]] = {"member": member}
        else:
            self.others.add(part["key"])

    def _observe(self, request: Data) -> list[Data]:
        healthy = {"exit_code": 0, "stdout": "", "stderr": ""}
        answer = {probe["key"]: self.probes.get(probe["key"], healthy) for probe in request["probes"]}
        if self.ledger["owed"]:
            answer |= {
                key: {"exit_code": 1, "stdout": "", "stderr": why} for key, why in self.waits_while_owed.items()
            }
        return [{"event": "answer", "answer": answer}]

    def _survey(self, request: Data) -> list[Data]:
        (seen,) = self._observe(request)
        behind = {unit: "lib.so" for unit in request["packages"] if unit in self.outdated}
        archives = {path: self.damaged.get(f"archive:{path}", {}) for path in request["archives"]}
        answer = {"probes": seen["answer"], "outdated": behind, "stopped_units": [], "archives": archives}
        members = sorted({entry["member"] for entry in self.ledger["files"].values()})
        answer["installed"] = self.ledger | {"members": members}
        return [{"event": "answer", "answer": answer}]

    def _evidence(self, request: Data) -> list[Data]:
        facts = {unit: {"ActiveState": "active", "is_suspended": False} for unit in request["units"]}
        return [
            {
                "event": "answer",
                "answer": {
                    "units": facts,
                    "now_s": 0.0,
                    "journals": {},
                    "data_folders": {},
                    "folders": {},
                    "closed_ports": [],
                },
            }
        ]

    def _hold(self, request: Data) -> list[Data]:
        self.owner = request["owner"]
        if self.task and self.task["command"] != self.owner["command"]:
            return [{"event": "answer", "answer": {"held": False, "holder": json.dumps(self.task)}}]
        return [{"event": "answer", "answer": {"held": True, "holder": "", "running_task": self.task}}]

    def _task(self, request: Data) -> list[Data]:
        if request["argv"]:
            self.done.append(" ".join(request["argv"]))
            self.task = self.owner | {"what": request["what"], "words": " ".join(request["argv"])}
        if self.loses_operator:
            return []
        if not self.task_ends["exit_code"]:
            self.others |= self.brings.get(self.task.get("words", ""), set())
        self.task = {}
        return [{"event": "answer", "answer": self.task_ends}]

    def _storage(self, request: Data) -> list[Data]:
        self.done.append(" ".join(request["argv"]))
        self.packages.add(request["package"])
        self.files |= request["files"]
        return [{"event": "answer", "answer": self.stored}]

    def _state_kept(self, request: Data) -> list[Data]:
        self.private |= request.get("private", False)
        if "file_to_read" in request:
            stamp, data = self.ledger["state"], self.kept.get(request["file_to_read"], "")
            return [{"event": "answer", "answer": {"names": sorted(self.kept), "stamp": stamp, "data": data}}]
        if "file_to_store" in request:
            self.kept[request["file_to_store"]] = base64.b64encode(self.heard).decode()
            return [{"event": "answer", "answer": {}}]
        missing = [name for name in request["names"] if name not in self.kept | request["files"]]
        if not missing:
            self.kept |= request["files"]
            self.ledger["state"] = request["stamp"]
            self.kept = {name: self.kept[name] for name in request["names"]}
        return [{"event": "answer", "answer": {"missing": missing}}]
