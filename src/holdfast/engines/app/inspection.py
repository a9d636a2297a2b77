"""Find out why an application is slow: its requests are queued, or its processes compute or wait for a service.

`holdfast diagnose` reports each possible cause as a `Suspect`.
"""

from collections import Counter
from collections.abc import Iterator, Mapping

from holdfast.common.grouping import group_by_key
from holdfast.core.contract.hooks.inspection import Observation, Stage, Strength, Suspect
from holdfast.core.contract.hooks.log_templates import mask_values
from holdfast.core.contract.probes import Answer

# A remote server that has not answered for this long counts as delaying a request.
UNANSWERED_S = 1.0
# A connection that has been silent for longer than this is probably idle, as a message queue's consumer often is.
IDLE_S = 120.0
# A request that has had no response for this long counts as hanging. The access log shows a request only once it
# has ended, so hanging requests must be found here.
HANGING_S = 5.0
# A running process counts as busy if it uses at least this share of a processor.
BUSY_CPU_SHARE = 0.25
# Maps a substring of the kernel function in which workers sleep (their wchan) to a description of their wait.
_WAIT_DESCRIPTIONS = {
    "nanosleep": "are pausing, perhaps between retries",
    "request_wait_answer": "wait for a shared folder",
    "fuse": "wait for a shared folder",
    "do_wait": "wait for a program that they started",
    "pipe_": "wait for a program that they started",
}


def read_application(answer: Answer, application: str, host: str, services: Mapping[str, str]) -> Observation:
    """Interpret the measurements of `service/inspection.py`.

    ``services`` maps the ADDRESS:PORT of each of the cluster's services to the service's name.
    """
    processes, subject = answer["processes"], f"{application} on {host}"
    if not processes:
        return Observation()
    workers = [process for process in processes if process["is_php_worker"]]
    used_processors = sum(process["cpu"] for process in processes)
    # "unserved_s" has the age of each request to which the application has not begun to respond.
    figures = [f"{len(answer['unserved_s'])} in progress", f"cpu {used_processors * 100:.0f} %"]
    wait_counts = Counter(_describe_wait(worker["wchan"]) for worker in workers)
    activities = tuple(
        f"{count} of its workers {text}" for text, count in wait_counts.most_common() if text and count > 1
    )
    command = f"holdfast logs --app {application} --host {host}"
    suspects = [*_find_lock_waits(answer, subject, host), *_find_waits_for_peers(answer, subject, host, services)]
    if answer["php_queued"]:
        summary = (
            f"all {len(workers)} PHP workers of {subject} are busy, and {answer['php_queued']} requests are queued"
        )
        suspects.append(Suspect(Strength.SATURATED, summary, activities, command))
    elif activities:
        suspects.append(Suspect(Strength.WEAK, f"{subject}: {activities[0]}", next_command=command))
    if answer["queued"]:
        summary = f"{subject} does not keep up: {answer['queued']} connections wait to be accepted"
        suspects.append(Suspect(Strength.SATURATED, summary, next_command=command))
    hanging_s = [wait_s for wait_s in answer["unserved_s"] if wait_s >= HANGING_S]
    if len(hanging_s) > 1:
        summary = f"{subject} has not begun to answer {len(hanging_s)} requests, for up to {max(hanging_s):.0f} s"
        # The evidence is weak, because harmless long-polling requests also stay unanswered.
        suspects.append(Suspect(Strength.WEAK, summary, next_command=command, stage=Stage.EDGE))
    if computing := [
        process for process in processes if process["state"] == "R" and process["cpu"] >= BUSY_CPU_SHARE
    ]:
        summary = f"{subject} is busy computing in {computing[0]['name']}, and uses {used_processors:.1f} processors"
        suspects.append(Suspect(Strength.WEAK, summary, next_command=command))
    return Observation(tuple(figures), tuple(suspects))


def _describe_wait(wchan: str) -> str:
    """Describe why workers sleep in the kernel function ``wchan``. Return "" if the reason is unknown."""
    return next((text for substring, text in _WAIT_DESCRIPTIONS.items() if substring in wchan), "")


def _find_lock_waits(answer: Answer, subject: str, host: str) -> Iterator[Suspect]:
    """Yield a suspect for each locked file that the application's processes wait for."""
    for path, holders in group_by_key((wait["path"], wait["holder"]) for wait in answer["lock_waits"]).items():
        holder = holders[0]
        summary = f"{subject} waits for a lock on {mask_values(path)} ({len(holders)} of its processes)"
        evidence = f"process {holder['pid']} holds it: {holder.get('name', 'unknown')} {holder.get('unit', '')}"
        yield Suspect(Strength.SATURATED, summary, (evidence,), f"holdfast host exec {host} -- lslocks")


def _find_waits_for_peers(answer: Answer, subject: str, host: str, services: Mapping[str, str]) -> Iterator[Suspect]:
    """Yield a suspect for each peer that does not accept the application's connections, or does not answer."""
    for peer, sockets in group_by_key((socket["peer"], socket) for socket in answer["outgoing"]).items():
        is_external = peer not in services
        name = f"{peer}, which is not one of the cluster's services" if is_external else services[peer]
        waits_s = [socket["unanswered_s"] for socket in sockets if UNANSWERED_S <= socket["unanswered_s"] <= IDLE_S]
        connecting_count = sum(socket["state"] == "SYN-SENT" for socket in sockets)
        if peer.endswith(":53"):
            count, summary = len(sockets), f"{subject} waits for the DNS server {peer.removesuffix(':53')}"
        elif connecting_count:
            count, summary = connecting_count, f"{subject} gets no reply when it connects to {name}"
        else:
            count, summary = len(waits_s), f"{subject} waits for answers from {name}"
        if count:
            # A silent connection may be a harmless subscription, so it is strong evidence only if requests wait too.
            # For the cluster's own services it is always weak evidence, because they have their own inspections.
            are_requests_waiting = max(answer["unserved_s"], default=0) >= UNANSWERED_S
            strength = Strength.SATURATED if is_external and count > 1 and are_requests_waiting else Strength.WEAK
            longest = f", for up to {max(waits_s):.0f} s" if waits_s else ""
            evidence = f"{count} {'connections wait' if count > 1 else 'connection waits'}{longest}"
            command = f"holdfast host exec {host} -- ss -tunpi dst {peer}"
            yield Suspect(strength, summary, (evidence,), command, stage=Stage.OUTSIDE if is_external else None)
