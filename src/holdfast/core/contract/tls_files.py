"""The certificate and key files that a service needs for TLS."""

from holdfast.core.contract.parts import Effect, File, value_mark


def tls_files(
    folder: str, host: str, purpose: str, *, owner: str, group: str, unit: str, modes: tuple[int, int]
) -> tuple[File, ...]:
    """Return the files ``ca.crt``, ``host.crt`` and ``host.key`` in a folder. A change to them reloads ``unit``.

    - ``purpose``: the purpose of the certificate, as in `Certificate`.
    - ``modes``: the mode of the two certificates, and the mode of the private key.
    """
    certificate_mode, key_mode = modes
    source_prefix = f"pki/{purpose or 'host'}/{host}"
    sources = (
        ("ca.crt", f"pki/ca/{purpose}.crt" if purpose else "pki/ca.crt", certificate_mode),
        ("host.crt", f"{source_prefix}.crt", certificate_mode),
        ("host.key", f"{source_prefix}.key", key_mode),
    )
    return tuple(
        File(
            f"{folder}/{name}",
            value_mark(source),
            owner=owner,
            group=group,
            mode=mode,
            unit=unit,
            effect=Effect.RELOAD,
            sensitive=name == "host.key",
        )
        for name, source, mode in sources
    )
