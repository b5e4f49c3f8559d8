"""Reads shared secrets, and refuses weak ones.

No error of this module quotes a secret, because errors end up in logs.
"""

import codecs
import os
import re
from collections.abc import Sequence

from rapid._member.parsing import decode, is_reference, trim
from rapid._member.transport.tls.secret_strength import find_pattern, find_weakness
from rapid.errors import TLSError

VARIABLE = "RAPID_SECRET"
FILE_VARIABLE = "RAPID_SECRET_FILE"
SERVER_NAME = "rapid.internal"
"""The name in every derived certificate. Whoever has the secret can issue any name, so names prove
nothing."""
SECRETS_LIMIT = 8
"""The most secrets that a member accepts. Each costs a key derivation, and a rotation needs two."""
FILE_LIMIT = 1 << 16
ADVICE = "create one with: openssl rand -hex 32"

_WRAPPING = "\"'`[]\u201c\u201d\u2018\u2019"
"""Quotation marks and list brackets, which ``docker --env-file`` and templates leave around a value."""
_ENCODED = r"[\w+/=-]*"
"""Hexadecimal digits or Base64."""
_UNEXPANDED = rb"(\$\{|\$\(|\{\{)[\w.:/{-]{8}"
"""The beginning of a variable or a command that no shell or template has replaced."""


def parse_secrets(field: str, values: Sequence[object]) -> list[bytes]:
    """Return the secrets in these values, in order. Raises :class:`TLSError` when one is weak or missing."""
    secrets = [secret for value in values for secret in _split(field, value)]
    for number, secret in enumerate(secrets, 1):
        which = f"secret {number} of {len(secrets)}" if len(secrets) > 1 else "the secret"
        if is_reference(secret.decode("latin-1")) or re.match(_UNEXPANDED, secret):
            raise TLSError(field, f"{which} is a path or an unresolved reference, not a secret; {ADVICE}")
        if weakness := find_weakness(secret) or find_pattern(secret):
            separators = (
                " (commas, spaces and line breaks separate secrets)" if len(secrets) > len(values) else ""
            )
            raise TLSError(field, f"{which} is too weak{separators}: {weakness}; {ADVICE}")
    secrets = list(dict.fromkeys(secrets))
    if len(secrets) > SECRETS_LIMIT:
        raise TLSError(
            field, f"got {len(secrets)} secrets, but the limit is {SECRETS_LIMIT}; remove the old ones"
        )
    return secrets


def read_secrets(field: str, path: str) -> list[bytes]:
    """Return the secrets in a text file. Raises :class:`TLSError`."""
    try:
        with open(path, "rb") as file:
            data = file.read(FILE_LIMIT + 1)
    except (OSError, ValueError) as error:
        reason = getattr(error, "strerror", None) or "not a valid path"
        if _resembles_secret(path):
            problem = f"cannot read the file ({reason}); give a path here, or the secret itself in {VARIABLE}"
            raise TLSError(field, problem) from None
        raise TLSError(field, f"cannot read {path}: {reason}") from None
    if len(data) > FILE_LIMIT:
        raise TLSError(field, f"{path} is larger than {FILE_LIMIT} bytes; expected one secret on each line")
    try:
        return parse_secrets(field, [decode(data)])
    except TLSError as error:
        raise TLSError(field, f"{path}: {error.problem}") from None
    except ValueError as error:
        raise TLSError(field, f"{path}: {error}; if it is not text, {ADVICE}") from None


def _split(field: str, value: object) -> list[bytes]:
    """Return the secrets in one value. Arguments, environment variables and files all use this syntax."""
    if isinstance(value, bytes | bytearray):
        text = bytes(value).removeprefix(codecs.BOM_UTF8)
        if not re.fullmatch(rb"[ -~\t\r\n]*", text):
            if _is_text_file(bytes(value)):  # members that read the same file would derive another key
                raise TLSError(field, "got the bytes of a text file; use TLS.from_secret_file()")
            return [bytes(value)]
        value = text.decode()
    if isinstance(value, os.PathLike):
        raise TLSError(field, "got a path; use TLS.from_secret_file() for a file")
    if not isinstance(value, str):
        got = "None" if value is None else f"a value of type {type(value).__name__}"
        raise TLSError(field, f"got {got}; expected the secret as str or bytes; {ADVICE}")
    words = [word for line in trim(value).split("\n") for word in _split_line(line)]
    if not words and len(tokens := trim(value).split()) == 1 and (password := _read_password(tokens[0])):
        words = [password]
    if not words:
        comment = " (# begins a comment)" if "#" in value else ""
        step = f"; for a command of `rapid run`, set {FILE_VARIABLE} instead" if field == VARIABLE else ""
        raise TLSError(field, f"the secret is empty{comment}; {ADVICE}{step}")
    if any(word.upper().startswith(f"{VARIABLE}=") for word in words):
        raise TLSError(field, f"expected only the secret, without '{VARIABLE}=' before it")
    if not all(word.isascii() and word.isprintable() for word in words):
        raise TLSError(field, f"the secret has characters other than printable ASCII; {ADVICE}")
    return [word.encode() for word in words]


def _split_line(line: str) -> list[str]:
    words = []
    for token in line.split():
        listed, *comment = re.split(r"(?:^|,)#", token, maxsplit=1)
        parts = [word for part in listed.split(",") if (word := trim(part).strip(_WRAPPING))]
        # a text that is valid as a list stays one: running clusters have derived their keys from its parts
        if not all(map(_is_strong, parts)) and (password := _read_password(token)):
            words.append(password)
            continue
        words += parts
        if comment:
            break
    return words


def _read_password(token: str) -> str | None:
    """Return the token as one strong password that may contain commas, quotes or ``#``; else None."""
    parts = [part.strip(_WRAPPING) for part in token.removeprefix("#").split(",")]
    # a list with a weak entry, a secret that is commented out, or a short one in quotation marks
    if (
        any(re.fullmatch(_ENCODED, part) and _is_strong(part) for part in parts)
        or re.fullmatch(r"[0-9a-f]*", "".join(parts))
        or re.fullmatch(_ENCODED, _unquote(token))
    ):
        return None
    readings = (token.strip(f"{_WRAPPING},"), _unquote(token), token)
    return next((one for one in readings if _is_strong(one) and not find_pattern(one.encode())), None)


def _unquote(token: str) -> str:
    """Trim a token, and remove quotation marks around all of it."""
    token = trim(token)
    ends, inner = token[:1] + token[-1:], token[1:-1]
    is_quoted = len(token) > 1 and ends in ('""', "''", "\u201c\u201d", "\u2018\u2019")
    return trim(inner) if is_quoted and not set(ends) & set(inner) else token


def _is_strong(word: str) -> bool:
    return word.isascii() and find_weakness(word.encode()) is None


def _is_text_file(value: bytes) -> bool:
    """Return whether the bytes would be valid as the contents of a file with secrets."""
    try:
        return bool(parse_secrets("", [decode(value)]))
    except TLSError, ValueError:
        return False


def _resembles_secret(path: str) -> bool:
    """Return whether a path that cannot be read may be a secret that was given in the wrong place."""
    folder = os.path.dirname(path)
    in_folder = folder != os.sep and os.path.isdir(folder)
    return not in_folder and find_weakness(os.fsencode(path)) is None
