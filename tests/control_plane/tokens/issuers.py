"""Entries of the configuration's `jwt` list: those that verify tokens, and those that are only validated."""

from api import Json
from tokens.provider import ORIGIN


def entry(name: str, parts: Json) -> Json:
    """Completes `parts` with a URL, an audience and a user name."""
    return parts | {
        "issuer": {"url": f"{ORIGIN}/{name}", "audiences": ["app"]} | parts.get("issuer", {}),
        "claimMappings": {"username": claim("sub", "oidc:")} | parts.get("claimMappings", {}),
    }


def issuer(**fields: object) -> Json:
    return {"issuer": fields}


def mappings(**fields: object) -> Json:
    return {"claimMappings": fields}


def claim(name: str, prefix: str = "") -> Json:
    return {"claim": name, "prefix": prefix}


def cel(expression: str) -> Json:
    return {"expression": expression}


def extra(key: str, expression: str = "claims.sub") -> Json:
    return {"key": key, "valueExpression": expression}


def claim_rules(*rules: Json) -> Json:
    return {"claimValidationRules": rules}


def user_rules(*rules: Json) -> Json:
    return {"userValidationRules": rules}


# The issuer `probe` maps a token whose claim `probe` is N to the groups that the Nth expression returns.
PROBES = [
    "claims.roles.split(',')",
    "claims.roles.split(',').map(role, role)",
    "dyn(claims.teams).map(team, 'team:' + team)",
    "dyn(claims.teams).filter(team, team != 'a')",
    "claims.teams + ['all']",
    "claims.nested.list[0].a__dash__b",
    "claims.example__dot__com__slash__role",
    "claims['example.com/role']",
    "claims.nested['x__dot__y']",
    "claims.nested.namespace",
    "claims.nested.__namespace__",
    "claims.?absent.orValue('default')",
    "claims.?sub",
    "string(has(claims.nothing))",
    "string('sub' in claims)",
    "string(type(claims.level) == double)",
    "string(claims.level == 3 && claims.level > 2)",
    "string(claims.level + 1)",
    "string(claims.level + 1.0)",
    "string(claims.id)",
    "string(int(claims.id))",
    "string(timestamp(int(claims.id)))",
    "claims.sub.upperAscii()",
    "string(claims.sub.matches('^a.+$'))",
    "url(claims.iss).getHostname()",
]

SERVED: dict[str, Json] = {
    "plain": mappings(groups=claim("groups", "oidc:")),
    "bare": mappings(username=claim("name"), groups=claim("groups"), uid={"claim": "uid"}),
    "email": mappings(username=claim("email")),
    "several": issuer(audiences=["app", "ci"], audienceMatchPolicy="MatchAny", discoveryURL=f"{ORIGIN}/discovery"),
    "slash/": {},
    "cel": mappings(
        username=cel("claims.name"),
        groups=cel("claims.groups"),
        uid=cel("claims.uid"),
        extra=[extra("example.com/team", "claims.team")],
    ),
    "rules": mappings(groups=claim("groups"))
    | claim_rules(
        {"claim": "tenant", "requiredValue": "a"},
        cel("claims.exp - claims.iat <= 7200") | {"message": "the lifetime must be at most two hours"},
        {"claim": "blank"},
        cel("claims.?admitted.orValue(true) == true"),
    )
    | user_rules(
        cel("user.username != 'oidc:root' && user.uid == ''"),
        cel("user.groups.all(group, !group.startsWith('admin') && group != 'system:authenticated')"),
        cel(
            "user.extra.?authentication__dot__kubernetes__dot__io__slash__credential__dash__id[0]"
            ".orValue('') != 'JTI=x'"
        ),
    ),
    "probe": mappings(
        groups=cel("".join(f"claims.probe == {at} ? dyn({text}) : " for at, text in enumerate(PROBES)) + "dyn('')")
    ),
}

BY_EMAIL = mappings(username=cel("claims.email"))

# At most 64, which kube-apiserver validates in one run.
VALIDATED: list[Json] = [
    {},
    *(issuer(url=url) for url in ("", "http://127.0.0.1", "https://a@127.0.0.1", f"{ORIGIN}?a", f"{ORIGIN}#a")),
    issuer(discoveryURL="http://127.0.0.1"),
    issuer(url=ORIGIN, discoveryURL=f"{ORIGIN}/"),
    issuer(certificateAuthority="text"),
    issuer(certificateAuthority="-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"),
    issuer(audiences=[]),
    issuer(audiences=[""]),
    issuer(audiences=["a", "b"]),
    issuer(audiences=["a", "a"], audienceMatchPolicy="MatchAny"),
    issuer(audienceMatchPolicy="MatchAny"),
    issuer(audienceMatchPolicy="MatchAll"),
    mappings(username={}),
    mappings(username={"claim": "sub"}),
    mappings(username=claim("sub") | cel("claims.sub")),
    mappings(username=cel("claims.sub") | {"prefix": ""}),
    *(mappings(username=cel(text)) for text in ("1", "claims.", "user.uid", "claims['email']", "claims.a.email")),
    mappings(username=cel("claims.?email.orValue('')")),
    mappings(username=cel("claims.email_verified ? claims.email : ''")),
    mappings(username=cel("claims.email"), extra=[extra("a.test/b", "claims.email_verified")]),
    mappings(username=cel("claims.email"), groups=cel("claims.email_verified")),
    BY_EMAIL,
    BY_EMAIL | claim_rules(cel("claims.?email_verified.orValue(true) == true")),
    BY_EMAIL | claim_rules(cel("has(claims.email_verified)")),
    BY_EMAIL | claim_rules(cel("claims.a == 'claims.email_verified' // claims.email_verified")),
    mappings(groups={"claim": "groups"}),
    mappings(groups={"prefix": "a"}),
    mappings(uid={"claim": "sub"} | cel("claims.sub")),
    *(mappings(extra=[extra(key)]) for key in ("", "a", "a.test/B", "k8s.io/a", "a.kubernetes.io/b", "ak8s.io/b")),
    mappings(extra=[extra("a.test/b", "")]),
    mappings(extra=[extra("a.test/b"), extra("a.test/b")]),
    claim_rules({}),
    claim_rules({"claim": "a"} | cel("true")),
    claim_rules({"claim": "a", "message": "b"}),
    claim_rules({"claim": "a"}, {"claim": "a"}),
    claim_rules(cel("true") | {"requiredValue": "a"}),
    claim_rules(cel("true"), cel("true")),
    *(claim_rules(cel(text)) for text in ("claims.a", "claims.?a.orValue(true)", "'a'", "!claims.a")),
    claim_rules(cel("true")) | user_rules(cel("true")),
    user_rules(cel("true"), cel("true")),
    *(user_rules(cel(text)) for text in ("", "user.uid", "user.name == ''", "claims.a == ''")),
]
