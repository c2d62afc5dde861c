"""Named tokens. They are generated lazily, so their times are relative to the moment of their review."""

import json
import time
from collections.abc import Iterator

from api import Json
from tokens.issuers import PROBES, SERVED
from tokens.provider import ORIGIN
from tokens.signing import encode, sign

Cases = Iterator[tuple[str, str]]

ABSENT = object()
GROUPS_ENDPOINT = f"{ORIGIN}/groups"
ANY_TYPE: list[object] = [ABSENT, None, "", "a", 1, True, [], ["a"], {}]
LISTS: list[object] = [["b", "a", "b"], ["a", ""], ["a", None], ["a", 1], [["a"]]]
NAMES = ["system:masters", " system:masters", "barque:a", "System:a", "a\nb", "Zoë Ω"]
# With these claims a token of the issuer is valid.
REQUIRED: dict[str, Json] = {
    "bare": {"name": "ann", "uid": "1"},
    "email": {"email": "ann@example.com"},
    "cel": {"name": "ann", "uid": "1", "groups": [], "team": ""},
    "rules": {"tenant": "a", "blank": ""},
    "probe": {"probe": -1},
}


def compact(fields: Json) -> str:
    return json.dumps({name: value for name, value in fields.items() if value is not ABSENT}, separators=(",", ":"))


def payload(issuer: str = "plain", /, **claims: object) -> str:
    now = int(time.time())
    standard = {"iss": f"{ORIGIN}/{issuer}", "aud": "app", "sub": "ann", "iat": now, "exp": now + 3600}
    return compact(standard | REQUIRED.get(issuer, {}) | claims)


def unsigned(body: str, /, **header: object) -> str:
    return f"{encode(compact(header).encode())}.{encode(body.encode())}"


def token(body: str, algorithm: str = "ES256", key: str = "p256", /, **header: object) -> str:
    return sign(unsigned(body, **{"alg": algorithm, "kid": key, **header}), algorithm, key)


def shown(value: object) -> str:
    return "absent" if value is ABSENT else ascii(value)


def vary(issuer: str, claim: str, *values: object) -> Cases:
    for value in values:
        yield f"{issuer}: {claim} {shown(value)}", token(payload(issuer, **{claim: value}))


def signatures() -> Cases:
    algorithms = {
        "rsa": "RS256 RS384 RS512 PS256 PS384 PS512 HS256",
        "rsa3072": "RS256",
        "rsa1024": "RS256",
        "p256": "ES256 ES384",
        "p384": "ES256 ES384",
        "p521": "ES512",
        "secret": "HS256",
    }
    for key, names in algorithms.items():
        for algorithm in names.split():
            yield f"{algorithm} with {key}", token(payload(), algorithm, key)
    for name in ("none", "es256", "RS256", "EdDSA", 1, ABSENT):
        yield f"alg {shown(name)}", token(payload(), alg=name)
    for key_id in (ABSENT, None, "", 1, "unknown", "rsa", "shared", "encryption"):
        yield f"kid {shown(key_id)}", token(payload(), kid=key_id)
    for key in ("unnamed", "unpublished"):
        for key_id in (ABSENT, "p256", key):
            yield f"{key} key, kid {shown(key_id)}", token(payload(), "ES256", key, kid=key_id)
    yield "unsigned", unsigned(payload(), alg="none") + "."
    yield "key declares another algorithm", token(payload(), "PS256", "rsa", kid="rs256")
    yield "modulus with leading zeros", token(payload(), "RS256", "rsa", kid="zeros")
    yield "PSS with the longest salt", sign(unsigned(payload(), alg="PS256"), "PS256", "rsa", salt="max")
    yield "typ of an access token", token(payload(), typ="at+jwt")
    yield "unknown critical extension", token(payload(), crit=["a"], a=1)
    yield "no critical extension", token(payload(), crit=[])


def encodings() -> Cases:
    header, body, signature = token(payload()).split(".")
    yield "two parts", f"{header}.{body}"
    yield "four parts", f"{header}.{body}.{signature}."
    yield "empty signature", f"{header}.{body}."
    yield "zero signature", f"{header}.{body}.{encode(bytes(64))}"
    yield "short signature", f"{header}.{body}.{signature[:-2]}"
    yield "padded signature", f"{header}.{body}.{signature}=="
    yield "trailing bits in the signature", f"{header}.{body}.{signature[:-1]}{chr(ord(signature[-1]) + 1)}"
    yield "changed payload", f"{header}.{encode(payload(sub='bob').encode())}.{signature}"
    yield "JSON serialization", compact({"protected": header, "payload": body, "signature": signature})
    yield "payload in a list", token(f"[{payload()}]")
    yield "text after the payload", token(payload() + "a")
    yield "repeated sub", token(payload()[:-1] + ',"sub":"bob"}')
    yield "repeated aud", token(payload()[:-1] + ',"aud":"other"}')
    yield "uppercase AUD", token(payload(aud=ABSENT, AUD="app"))
    yield "uppercase NBF", token(payload(NBF=9000000000))
    for name in ("Exp", "Aud", "ISS", "i\u017fs", "Sub", "Nonce", "AT_HASH", "_Claim_names"):
        yield f"additional {name!a}", token(payload(**{name: 1}))


def standard_claims() -> Cases:
    for issuer in SERVED:
        yield f"{issuer}: valid", token(payload(issuer))
    yield from vary("plain", "iss", ABSENT, 1, *(f"{ORIGIN}/{path}" for path in ("plain/", "PLAIN", "slash")))
    yield from vary("plain", "aud", *ANY_TYPE, "APP", "ci", ["app"], ["a", "app"], ["app", 1], ["app", None])
    yield from vary("several", "aud", ABSENT, "ci", "a", ["a", "ci"], "app ci")
    for claim in ("exp", "nbf", "iat"):
        for offset in (-3600, -1, 0, 55, 70, 3600):
            yield f"{claim} in {offset} s", token(payload(**{claim: int(time.time()) + offset}))
        yield from vary("plain", claim, ABSENT, None, 0, -1, True, "", "a", "1", "9000000000", 9000000000.5)
    yield from vary("plain", "sub", *ANY_TYPE, "system:masters")
    for claim in ("sub", "nonce", "at_hash", "jti", "azp"):
        yield from vary("email", claim, ABSENT, None, "", "a", 1)


def mapped_claims() -> Cases:
    yield from vary("plain", "groups", *ANY_TYPE, *LISTS, "system:masters")
    yield from vary("bare", "name", ABSENT, 1, *NAMES)
    yield from vary("bare", "groups", "", *NAMES)
    yield from vary("bare", "uid", ABSENT, None, "", 1, "a\nb")
    yield from vary("email", "email_verified", True, False, "true", None, 1)
    yield from vary("plain", "email_verified", False)
    yield from vary("cel", "name", *ANY_TYPE, "system:masters")
    yield from vary("cel", "uid", ABSENT, None, "", 1)
    yield from vary("cel", "groups", *ANY_TYPE, *LISTS, ["a", "system:masters"])
    yield from vary("cel", "team", *ANY_TYPE, ["a", ""], "a\nb")
    nested = {"list": [{"a-b": "c"}], "namespace": "d", "x.y": "z"}
    claims = {"roles": "a,b", "teams": ["a", "b"], "nested": nested, "level": 3, "id": 123456789, "nothing": None}
    for at, expression in enumerate(PROBES):
        yield expression, token(payload("probe", probe=at, **claims, **{"example.com/role": "e"}))


def distributed_claims() -> Cases:
    names, sources = {"groups": "s"}, {"s": {"endpoint": GROUPS_ENDPOINT}}
    yield "distributed groups", token(payload(_claim_names=names, _claim_sources=sources))
    yield "distributed and inline groups", token(payload(_claim_names=names, _claim_sources=sources, groups="a"))
    yield "unused distributed claim", token(payload(_claim_names={"a": "s"}, _claim_sources=sources))
    yield "aggregated groups", token(payload(_claim_names=names, _claim_sources={"s": {"JWT": "a"}}))
    yield from vary("plain", "_claim_names", names, 1)


def rules() -> Cases:
    yield from vary("rules", "tenant", *ANY_TYPE, "A")
    yield from vary("rules", "blank", ABSENT, None, "a")
    yield from vary("rules", "iat", ABSENT, 1, "1")
    yield from vary("rules", "admitted", True, False, None, "true")
    yield from vary("rules", "sub", "root")
    yield from vary("rules", "groups", ["a"], ["a", "admins"])
    yield from vary("rules", "jti", "x", "y")


def cases() -> Cases:
    for group in (signatures, encodings, standard_claims, mapped_claims, distributed_claims, rules):
        yield from group()
