"""Applies the rule for credentials in transit (`foundation/plaintext.py`) to the address of a source or target."""

from headworks.connector_api.registry import SCHEMES, parse_with_placeholders
from headworks.foundation.plaintext import admit_plaintext, hosts_of, split_opt_out
from headworks.model.stage.specs import Address


def admit_stage_address(text: str) -> str:
    """Return the address without its opt-out. Raises Refused if it exposes credentials."""
    plain, _ = split_opt_out(text)
    try:
        address = parse_with_placeholders(plain)
    except ValueError:
        return text  # the caller reports it
    if not (remedy := _remedy(address)):
        return text
    further_servers = [value for value in address.options.values() if value.startswith(f"{address.kind}://")]
    return admit_plaintext(text, remedy, hosts=[host for url in (plain, *further_servers) for host in hosts_of(url)])


def _remedy(address: Address) -> str:
    """How to encrypt the connection; empty if that is not needed. Most schemes have a variant for TLS, with an `s`."""
    protocol = address.kind.partition("+")[0]
    if (variant := SCHEMES.get(f"{protocol}s")) and variant.is_encrypted:
        return f"use {variant.name}://"
    return SCHEMES[address.kind].plaintext_remedy(address) if address.kind in SCHEMES else ""
