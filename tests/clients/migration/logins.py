"""A secured Kafka broker, and the client.properties files for it. A login is a listener's name and the client's settings."""

from confluent_kafka.admin import (
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialUpsertion,
)
from harness.certificates import STORE_PASSWORD, create_certificates, file
from harness.cluster import results
from harness.kafka import Kafka
from harness.tokens import CLIENT_ID, CLIENT_SECRET, SCOPE

# Every password of the suite contains this word, so that one search finds any of them in the output.
SECRET_MARK = "hunter2"
PASSWORD = "a=b;hunter2 #c,d"
WRONG = "wrong-hunter2"
USERS = ["mirror", "limited", "groupless", "exact", "tenant"]
PASSWORD_MECHANISMS = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"]
LISTENERS = {"TLS": "SSL", "MISNAMED": "SSL", "MUTUAL": "SSL", "SASL": "SASL_SSL", "CLEAR": "SASL_PLAINTEXT"}
SESSION_SECONDS = 5
JAVA_TLS = {"security.protocol": "SSL", "ssl.truststore.type": "PEM", "ssl.truststore.location": file("ca.crt")}
RDKAFKA_TLS = {"security.protocol": "ssl", "ssl.ca.location": file("ca.crt")}


def jaas(mechanism, **options):
    module = {"PLAIN": "plain.Plain", "OAUTHBEARER": "oauthbearer.OAuthBearer"}.get(mechanism, "scram.Scram")
    lines = "".join(f' \\\n    {name}="{value}"' for name, value in options.items())
    return f"org.apache.kafka.common.security.{module}LoginModule required{lines};"


def start_kafka(jars):
    create_certificates()
    options = {"PLAIN": {f"user_{user}": PASSWORD for user in USERS}, "OAUTHBEARER": {"unsecuredLoginStringClaim_sub": "broker"}}
    mechanisms = [*PASSWORD_MECHANISMS, "OAUTHBEARER"]
    settings = {
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS;User:mirror;User:CN=mirror",
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": file("broker.pem"),
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": file("ca.crt"),
        "listener.name.misnamed.ssl.keystore.location": file("misnamed.pem"),
        "listener.name.mutual.ssl.client.auth": "required",
        "listener.name.sasl.sasl.enabled.mechanisms": ",".join(mechanisms),
        "listener.name.clear.sasl.enabled.mechanisms": "SCRAM-SHA-512",
        "listener.name.clear.scram-sha-512.sasl.jaas.config": jaas("SCRAM-SHA-512"),
        "connections.max.reauth.ms": SESSION_SECONDS * 1000,
    }
    for mechanism in mechanisms:
        settings[f"listener.name.sasl.{mechanism.lower()}.sasl.jaas.config"] = jaas(mechanism, **options.get(mechanism, {}))
    kafka = Kafka(jars, settings, listeners=LISTENERS)
    for mechanism in (ScramMechanism.SCRAM_SHA_256, ScramMechanism.SCRAM_SHA_512):
        credential = UserScramCredentialUpsertion("mirror", ScramCredentialInfo(mechanism, 4096), PASSWORD.encode())
        results(kafka.admin.alter_user_scram_credentials([credential]))
    return kafka


def java_sasl(mechanism, **options):
    return JAVA_TLS | {"security.protocol": "SASL_SSL", "sasl.mechanism": mechanism, "sasl.jaas.config": jaas(mechanism, **options)}


def rdkafka_sasl(mechanism):
    return RDKAFKA_TLS | {"security.protocol": "sasl_ssl", "sasl.mechanisms": mechanism}


def of_user(user):
    return "SASL", java_sasl("PLAIN", username=user, password=PASSWORD)


def with_passwords(password=PASSWORD):
    for mechanism in PASSWORD_MECHANISMS:
        yield "SASL", java_sasl(mechanism, username="mirror", password=password)
        yield "SASL", rdkafka_sasl(mechanism) | {"sasl.username": "mirror", "sasl.password": password}
    yield "CLEAR", java_sasl("SCRAM-SHA-512", username="mirror", password=password) | {"security.protocol": "SASL_PLAINTEXT"}


def with_tokens(endpoint, secret=CLIENT_SECRET):
    def oauth(settings):
        return {f"sasl.oauthbearer.{name}": value for name, value in (settings | {"token.endpoint.url": endpoint.url}).items()}

    handler = {"sasl.login.callback.handler.class": "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginCallbackHandler"}
    yield "SASL", java_sasl("OAUTHBEARER", clientId=CLIENT_ID, clientSecret=secret, scope=SCOPE) | handler | oauth({})
    # The spelling of Kafka 4.1 (KIP-1139).
    client = {"client.credentials.client.id": CLIENT_ID, "client.credentials.client.secret": secret, "scope": SCOPE}
    yield "SASL", java_sasl("OAUTHBEARER") | handler | oauth(client)
    client = {"method": "oidc", "client.id": CLIENT_ID, "client.secret": secret, "scope": SCOPE}
    yield "SASL", rdkafka_sasl("OAUTHBEARER") | oauth(client)


def with_tls():
    yield "TLS", JAVA_TLS
    yield "TLS", RDKAFKA_TLS
    yield "MISNAMED", JAVA_TLS | {"ssl.endpoint.identification.algorithm": ""}
    yield "MISNAMED", RDKAFKA_TLS | {"ssl.endpoint.identification.algorithm": "none"}


def with_certificates(name="mirror"):
    yield "MUTUAL", JAVA_TLS | {"ssl.keystore.type": "PEM", "ssl.keystore.location": file(f"{name}.pem")}
    yield "MUTUAL", RDKAFKA_TLS | {"ssl.certificate.location": file(f"{name}.crt"), "ssl.key.location": file(f"{name}.key")}
    files = {"truststore.certificates": "ca.crt", "keystore.certificate.chain": f"{name}.crt", "keystore.key": f"{name}.key"}
    inline = {f"ssl.{setting}": " \\\n".join(file(it).read_text().splitlines()) for setting, it in files.items()}
    yield "MUTUAL", {"security.protocol": "SSL", "ssl.truststore.type": "PEM", "ssl.keystore.type": "PEM"} | inline


def with_stores():
    def store(role, kind, name):
        return {f"ssl.{role}.type": kind, f"ssl.{role}.location": file(name), f"ssl.{role}.password": STORE_PASSWORD}

    for kind, extension in (("PKCS12", "p12"), ("JKS", "jks")):
        yield "TLS", JAVA_TLS | store("truststore", kind, f"trust.{extension}")
        yield "MUTUAL", JAVA_TLS | store("keystore", kind, f"mirror.{extension}")
    yield "MUTUAL", RDKAFKA_TLS | {"ssl.keystore.location": file("mirror.p12"), "ssl.keystore.password": STORE_PASSWORD}
    key = {"ssl.key.location": file("encrypted.key"), "ssl.key.password": STORE_PASSWORD}
    yield "MUTUAL", RDKAFKA_TLS | {"ssl.certificate.location": file("mirror.crt")} | key


def mistaken():
    """Yields logins that must fail, each with a word that the error must contain."""
    _, plain = of_user("mirror")
    yield ("TLS", JAVA_TLS | {"ssl.truststore.location": file("other-ca.crt")}), "certificate"
    yield ("TLS", JAVA_TLS | {"ssl.truststore.location": file("missing.crt")}), "ssl.truststore.location on line 3"
    yield ("MISNAMED", JAVA_TLS), "certificate"
    yield ("MUTUAL", JAVA_TLS), "certificate"
    yield next(with_certificates("stranger")), "certificate"
    yield ("TLS", {}), "security.protocol"
    yield ("PLAINTEXT", JAVA_TLS), "security.protocol"
    yield ("SASL", JAVA_TLS), "security.protocol"
    yield ("CLEAR", plain | {"security.protocol": "SASL_PLAINTEXT"}), "SCRAM-SHA-512"
    yield ("SASL", plain | {"sasl.mechanism": "GSSAPI"}), "GSSAPI"
    yield ("SASL", plain | {"sasl.jaas.config": plain["sasl.jaas.config"].removesuffix('";')}), "sasl.jaas.config"
    yield ("SASL", plain | {"sasl.jaas.config": plain["sasl.jaas.config"].replace("\\\n", "\n")}), "sasl.jaas.config"
