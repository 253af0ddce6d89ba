"""A cluster's own certificate authority, and certificates for each of its processes.

    DIR/ca.crt            the authority; clients name it as `sslrootcert`
    DIR/ca.key            its key; needed only to issue, so it may be kept elsewhere
    DIR/NAME/ca.crt       the same as above, so that a process needs one directory
    DIR/NAME/tls.crt      the process's certificate for mutual TLS with other processes
    DIR/NAME/tls.key      its key
    DIR/NAME/server.crt   the certificate that PostgreSQL's clients see
    DIR/NAME/server.key   its key

tls.crt and tls.key are named as in a Kubernetes TLS secret. That certificate has only the name
`boreal` (boreal.rpc.identity). server.crt has the hosts' names and is for servers only: PostgreSQL
holds its key, which must not let an attacker call or impersonate a Boreal process. Keys are P-256
and never leave their directory. A valid certificate with the requested names is left unchanged.
"""

from __future__ import annotations

import fcntl
import os
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from itertools import chain
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from boreal.errors import BadUsage
from boreal.rpc.identity import (
    AUTHORITY_FILE,
    CERTIFICATE_FILE,
    KEY_FILE,
    PEER_NAME,
    PUBLIC_CERTIFICATE_FILE,
    PUBLIC_KEY_FILE,
)
from boreal.system.files import make_directory, write_atomic

LOCAL_NAMES = ("localhost", "127.0.0.1", "::1")
"""The names by which clients reach this machine."""
RENEW_WITHIN = timedelta(days=30)
"""The remaining lifetime below which a certificate is reissued."""
AUTHORITY_LIFE = timedelta(days=3650)
LIFE = timedelta(days=824)
"""A certificate's lifetime. With _CLOCK_SKEW it is the most that all clients accept of a server
(Apple's limit of 825 days).
"""

_CLOCK_SKEW = timedelta(days=1)
"""How far a certificate's start is backdated, because the clocks of other machines may be
behind.
"""
_AUTHORITY_KEY_FILE = "ca.key"
_NEW_AUTHORITY = (
    f"remove {AUTHORITY_FILE} to begin a new authority: then restart all processes, and give "
    f"clients the new {AUTHORITY_FILE}"
)
_READABLE_BY_ALL = 0o644


@dataclass(frozen=True, slots=True, kw_only=True)
class Authority:
    """The certificate authority."""

    directory: Path
    certificate: x509.Certificate
    key: ec.EllipticCurvePrivateKey | None
    """The authority's private key; None if it is kept elsewhere."""

    def signing_key(self) -> ec.EllipticCurvePrivateKey:
        """The authority's private key. Raises BadUsage if it is not there."""
        return _needed(self.key, self.directory)


def issue(
    directory: Path,
    names: Iterable[str],
    *,
    server_names: Iterable[str] = LOCAL_NAMES,
    own_names: Mapping[str, Sequence[str]] | None = None,
    soon_is_good: bool = False,
    clock: Callable[[], datetime] = lambda: datetime.now(UTC),
) -> tuple[str, ...]:
    """Ensure that each of `names` has valid certificates in `directory`; return those reissued.

    Creates the authority if there is none. Its key is needed only to issue, and nothing is written
    before it is found. `server_names` are host names and IP addresses; `own_names` has further ones
    for single processes. A certificate that expires within RENEW_WITHIN or has other names is
    reissued; with `soon_is_good`, only if the key is present.

    Raises BadUsage if the files cannot be read or written, or are not Boreal's.
    """
    now, hosts, own = clock(), tuple(server_names), own_names or {}
    if PEER_NAME in (host.rstrip(".").lower() for host in chain(hosts, *own.values())):
        raise BadUsage(
            f"{PEER_NAME!r} is what processes expect of one another, so no host can be certified "
            "under that name; give clients another one"
        )
    try:
        homes = [directory / name for name in names]
        leaves = [
            leaf for home in homes for leaf in _leaves(home, (*hosts, *own.get(home.name, ())))
        ]
        make_directory(directory)
        directory.chmod(0o755)  # clients read ca.crt; the keys have their own modes
        with _alone(directory):
            will_do = soon_is_good and not (directory / _AUTHORITY_KEY_FILE).exists()
            good_until = now + (timedelta(0) if will_do else RENEW_WITHIN)
            authority = _authority(directory, now, good_until)
            stale = [
                leaf
                for leaf in leaves
                if not _is_good(authority, leaf, good_until, any_names=will_do)
            ]
            if stale:
                authority.signing_key()
            for home in homes:
                _trust(authority, home)
            for leaf in stale:
                only_names = _is_good(authority, leaf, good_until, any_names=True)
                _issue(authority, leaf, now, _read_key(leaf.key) if only_names else None)
            return tuple(dict.fromkeys(leaf.name for leaf in stale))
    except OSError as error:
        raise BadUsage(
            f"cannot keep certificates in {directory}: {error.strerror or error}; choose a "
            "directory that is yours"
        ) from error
    except ValueError as error:
        raise BadUsage(
            f"{directory} holds what is no certificate or key of ours ({error}); remove it, and "
            "all certificates are made anew"
        ) from error


@contextmanager
def _alone(directory: Path) -> Iterator[None]:
    """Lock the directory: two processes that both create an authority would mix their files."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield
    finally:
        os.close(descriptor)


# --- the authority -------------------------------------------------------------------------------


def _authority(directory: Path, now: datetime, good_until: datetime) -> Authority:
    """The authority of `directory`, created if there is none.

    One that expires soon is renewed with the same key, so that its certificates stay valid.
    """
    certificate = _read_certificate(directory / AUTHORITY_FILE)
    key = _read_key(directory / _AUTHORITY_KEY_FILE)
    if certificate is None and key is None:
        key = ec.generate_private_key(ec.SECP256R1())
        _write_key(directory / _AUTHORITY_KEY_FILE, key)
    if certificate is not None and key is not None and not _fits(certificate, key):
        raise BadUsage(
            f"{directory / _AUTHORITY_KEY_FILE} is not the key of {directory / AUTHORITY_FILE}; "
            f"bring back the one that is, or {_NEW_AUTHORITY}"
        )
    if certificate is None or certificate.not_valid_after_utc < good_until:
        certificate = _sign_authority(_needed(key, directory), now)
        _write_certificate(directory / AUTHORITY_FILE, certificate)
    return Authority(directory=directory, certificate=certificate, key=key)


def _needed(key: ec.EllipticCurvePrivateKey | None, directory: Path) -> ec.EllipticCurvePrivateKey:
    if key is None:
        raise BadUsage(
            f"certificates are to be issued, and {directory / _AUTHORITY_KEY_FILE}, which signs "
            f"them, is not there; bring it back, or {_NEW_AUTHORITY}"
        )
    return key


def _sign_authority(key: ec.EllipticCurvePrivateKey, now: datetime) -> x509.Certificate:
    subject = _named("Boreal cluster CA")
    identifier = x509.SubjectKeyIdentifier.from_public_key(key.public_key())
    return (
        _unsigned(subject, subject, key, now, now + AUTHORITY_LIFE)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_usage(signs=True), critical=True)
        .add_extension(identifier, critical=False)
        .sign(key, hashes.SHA256())
    )


# --- one process ---------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True, kw_only=True)
class _Leaf:
    """The required content of one certificate of a process, and its files."""

    name: str
    """The name of the process that the certificate is for."""
    certificate: Path
    key: Path
    alternatives: x509.SubjectAlternativeName
    uses: x509.ExtendedKeyUsage


def _leaves(home: Path, server_names: tuple[str, ...]) -> tuple[_Leaf, _Leaf]:
    server, client = ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH
    return (
        _Leaf(
            name=home.name,
            certificate=home / CERTIFICATE_FILE,
            key=home / KEY_FILE,
            alternatives=_alternative_names((PEER_NAME,)),
            uses=x509.ExtendedKeyUsage([server, client]),
        ),
        _Leaf(
            name=home.name,
            certificate=home / PUBLIC_CERTIFICATE_FILE,
            key=home / PUBLIC_KEY_FILE,
            alternatives=_alternative_names(server_names),
            uses=x509.ExtendedKeyUsage([server]),
        ),
    )


def _is_good(authority: Authority, leaf: _Leaf, good_until: datetime, *, any_names: bool) -> bool:
    key, certificate = _read_key(leaf.key), _read_certificate(leaf.certificate)
    return (
        key is not None
        and certificate is not None
        and _fits(certificate, key)
        and certificate.not_valid_after_utc >= good_until
        and _signed_by(authority, certificate)
        and (any_names or _extension(certificate, x509.SubjectAlternativeName) == leaf.alternatives)
        and _extension(certificate, x509.ExtendedKeyUsage) == leaf.uses
    )


def _extension(certificate: x509.Certificate, kind: type[x509.ExtensionType]) -> x509.ExtensionType:
    return certificate.extensions.get_extension_for_class(kind).value


def _trust(authority: Authority, directory: Path) -> None:
    """Create the process's directory, and put the authority's certificate into it."""
    make_directory(directory, 0o700)  # later its owner may open it to containers
    if _read_certificate(directory / AUTHORITY_FILE) != authority.certificate:
        _write_certificate(directory / AUTHORITY_FILE, authority.certificate)


def _issue(
    authority: Authority, leaf: _Leaf, now: datetime, key: ec.EllipticCurvePrivateKey | None
) -> None:
    """Write a new certificate for `leaf`, and a new key unless `key` is given.

    With the present `key` only one file changes, so no process can read a mismatched pair.
    """
    if key is None:
        key = ec.generate_private_key(ec.SECP256R1())
        # The key first: after an interruption the two do not match, and the next call reissues
        # both.
        _write_key(leaf.key, key)
    _write_certificate(leaf.certificate, _sign(authority, key, leaf, now))


def _sign(
    authority: Authority, key: ec.EllipticCurvePrivateKey, leaf: _Leaf, now: datetime
) -> x509.Certificate:
    signing_key = authority.signing_key()
    signer = x509.AuthorityKeyIdentifier.from_issuer_public_key(signing_key.public_key())
    until = min(now + LIFE, authority.certificate.not_valid_after_utc)
    return (
        _unsigned(_named(leaf.name), authority.certificate.subject, key, now, until)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_usage(signs=False), critical=True)
        .add_extension(leaf.uses, critical=False)
        .add_extension(leaf.alternatives, critical=False)
        .add_extension(signer, critical=False)
        .sign(signing_key, hashes.SHA256())
    )


def _alternative_names(names: Iterable[str]) -> x509.SubjectAlternativeName:
    return x509.SubjectAlternativeName([_general_name(name) for name in dict.fromkeys(names)])


def _general_name(name: str) -> x509.GeneralName:
    with suppress(ValueError):  # no address, so a name
        return x509.IPAddress(ip_address(name))
    try:
        return x509.DNSName(name)
    except ValueError:
        raise BadUsage(
            f"{name!r} is neither a host name nor an address; one with other letters than ASCII's "
            "is written in its xn-- form"
        ) from None


# --- certificates and keys -----------------------------------------------------------------------


def _unsigned(
    subject: x509.Name,
    issuer: x509.Name,
    key: ec.EllipticCurvePrivateKey,
    now: datetime,
    until: datetime,
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - _CLOCK_SKEW)
        .not_valid_after(until)
    )


def _named(name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])


def _usage(*, signs: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not signs,
        key_cert_sign=signs,
        crl_sign=signs,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        encipher_only=False,
        decipher_only=False,
    )


def _fits(certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey) -> bool:
    return bool(certificate.public_key() == key.public_key())


def _signed_by(authority: Authority, certificate: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(authority.certificate)
    except InvalidSignature, ValueError, TypeError:
        return False
    return True


# --- files ---------------------------------------------------------------------------------------


def _read_certificate(path: Path) -> x509.Certificate | None:
    try:
        return x509.load_pem_x509_certificate(path.read_bytes())
    except FileNotFoundError:
        return None
    except ValueError:
        raise _not_pem(path, "a certificate") from None


def _write_certificate(path: Path, certificate: x509.Certificate) -> None:
    write_atomic(path, certificate.public_bytes(Encoding.PEM).decode())
    path.chmod(_READABLE_BY_ALL)


def _read_key(path: Path) -> ec.EllipticCurvePrivateKey | None:
    try:
        key = load_pem_private_key(path.read_bytes(), password=None)
    except FileNotFoundError:
        return None
    except ValueError, TypeError:  # the latter for a key with a passphrase
        raise _not_pem(path, "a key without a passphrase") from None
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise BadUsage(f"{path} is no elliptic-curve key; remove it, and it is made anew")
    return key


def _not_pem(path: Path, what: str) -> BadUsage:
    return BadUsage(
        f"{path} is not {what} in PEM format, saved as ASCII. TLS libraries read no other "
        "encoding, such as UTF-16; put the original file back, or remove it, and it is made anew"
    )


def _write_key(path: Path, key: ec.EllipticCurvePrivateKey) -> None:
    pem = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    write_atomic(path, pem.decode())
