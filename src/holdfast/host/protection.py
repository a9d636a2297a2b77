"""Keep the record of whether this server's keys can destroy the off-site backups. A timer runs it each hour."""

import time
from pathlib import Path

from holdfast.core.contract.hooks.canary_result import TRUSTED_FOR_S, CanaryRecord, Verdict
from holdfast.host import canary, files, records
from holdfast.host.collectors import read_json
from holdfast.host.errors import HostError
from holdfast.host.ledger import text_digest


def try_due_canaries(settings_file: str, results_file: str) -> None:
    """Try each storage, unless it was found protected within `TRUSTED_FOR_S`, with the same settings and keys.

    The settings have a ``location`` and a `CanaryRequest` for each storage. The results have the same keys.
    """
    former_results = records.read_or(dict[str, CanaryRecord], Path(results_file), {})
    results = {}
    for number, storage in read_json(settings_file).items():
        request = storage["request"]
        key_files = sorted(Path(request["keys"]).parent.glob(f"{Path(request['keys']).name}*"))
        digest = text_digest(str((request, *map(files.digest_of, key_files))))
        former = former_results.get(number)
        is_trusted = former and former.verdict is Verdict.PROTECTED and 0 <= time.time() - former.at_s < TRUSTED_FOR_S
        results[number] = former if former and is_trusted and former.digest == digest else _try(request, digest)
    records.write(Path(results_file), results, 0o600)


def _try(request: canary.CanaryRequest, digest: str) -> CanaryRecord:
    try:
        answer = canary.answer(request)
    except HostError as error:
        answer = {"verdict": Verdict.UNKNOWN, "reason": str(error)}
    return CanaryRecord(answer["verdict"], answer["reason"], time.time(), digest)
