"""Temporary keys and JWT signatures, made by openssl in the working directory."""

import base64
import hmac
import re
import subprocess

from api import Json

RSA_BITS = {"rsa": 2048, "rsa3072": 3072, "rsa1024": 1024}
CURVE_BITS = {"p256": 256, "p384": 384, "p521": 521, "unnamed": 256, "unpublished": 256}


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def openssl(*arguments: str, data: bytes = b"") -> bytes:
    return subprocess.run(["openssl", *arguments], input=data, check=True, capture_output=True).stdout


def coordinate_bytes(key: str) -> int:
    return (CURVE_BITS[key] + 7) // 8


def generate_key(key: str) -> Json:
    """Writes the private key to a file, and returns the public JWK."""
    file = f"{key}.key"
    if key in RSA_BITS:
        openssl("genrsa", "-out", file, str(RSA_BITS[key]))
        modulus = openssl("rsa", "-in", file, "-noout", "-modulus").decode().removeprefix("Modulus=")
        return {"kid": key, "kty": "RSA", "n": encode(bytes.fromhex(modulus)), "e": "AQAB"}
    curve, size = f"P-{CURVE_BITS[key]}", coordinate_bytes(key)
    openssl("genpkey", "-algorithm", "EC", "-pkeyopt", f"ec_paramgen_curve:{curve}", "-out", file)
    point = openssl("pkey", "-in", file, "-pubout", "-outform", "DER")[-2 * size :]
    return {"kid": key, "kty": "EC", "crv": curve, "x": encode(point[:size]), "y": encode(point[size:])}


def generate_key_set() -> Json:
    keys = {key: generate_key(key) for key in RSA_BITS | CURVE_BITS}
    del keys["unpublished"], keys["unnamed"]["kid"]
    rsa, p256 = keys["rsa"], keys["p256"]
    variants = [
        rsa | {"kid": "rs256", "alg": "RS256", "use": "sig"},
        rsa | {"kid": "zeros", "n": "AAAA" + rsa["n"]},
        p256 | {"kid": "encryption", "use": "enc"},
        keys["unnamed"] | {"kid": "shared"},
        p256 | {"kid": "shared"},
        {"kid": "secret", "kty": "oct", "k": encode(b"secret")},
    ]
    return {"keys": [*keys.values(), *variants]}


def sign(message: str, algorithm: str, key: str, salt: str = "digest") -> str:
    """Appends the signature. An HMAC with an asymmetric key uses the public key as its secret."""
    family, digest, data = algorithm[:2], f"sha{algorithm[2:]}", message.encode()
    if family == "HS":
        secret = b"secret" if key == "secret" else openssl("pkey", "-in", f"{key}.key", "-pubout")
        return f"{message}.{encode(hmac.digest(secret, data, digest))}"
    padding = ["-sigopt", "rsa_padding_mode:pss", "-sigopt", f"rsa_pss_saltlen:{salt}"] if family == "PS" else []
    signature = openssl("dgst", f"-{digest}", "-sign", f"{key}.key", *padding, data=data)
    if family == "ES":
        integers = re.findall(r"INTEGER +:(\w+)", openssl("asn1parse", "-inform", "DER", data=signature).decode())
        signature = b"".join(int(integer, 16).to_bytes(coordinate_bytes(key), "big") for integer in integers)
    return f"{message}.{encode(signature)}"
