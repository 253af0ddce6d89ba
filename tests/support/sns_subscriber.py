"""An HTTP subscriber of SNS on this machine. It checks signatures as AWS documents."""

from __future__ import annotations

import base64
import json
import ssl
import threading
import urllib.request
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import urlsplit

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import padding

from tests.support.waiting import TIMEOUT_S, until

_SIGNED = {
    "Notification": ["Message", "MessageId", "Subject", "Timestamp", "TopicArn", "Type"],
    "Confirmation": [
        "Message",
        "MessageId",
        "SubscribeURL",
        "Timestamp",
        "Token",
        "TopicArn",
        "Type",
    ],
}


def get(url, authority=None):
    """The body of an unsigned GET. Raises HTTPError."""
    assert urlsplit(url).hostname in {"127.0.0.1", "localhost"}
    handlers = [urllib.request.ProxyHandler({})]
    if authority:
        trusted = ssl.create_default_context(cafile=authority)
        handlers.append(urllib.request.HTTPSHandler(context=trusted))
    opener = urllib.request.build_opener(*handlers)
    with opener.open(url, timeout=TIMEOUT_S) as response:
        return response.read()


def verify(document, authority=None):
    """Raise InvalidSignature unless the served certificate signed this message."""
    names = _SIGNED.get(document["Type"], _SIGNED["Confirmation"])
    text = "".join(f"{name}\n{document[name]}\n" for name in names if name in document)
    digest = {"1": hashes.SHA1, "2": hashes.SHA256}[document["SignatureVersion"]]()
    key = x509.load_pem_x509_certificate(get(document["SigningCertURL"], authority)).public_key()
    key.verify(base64.b64decode(document["Signature"]), text.encode(), padding.PKCS1v15(), digest)


@dataclass(frozen=True)
class Received:
    headers: dict[str, str]
    """By lower-case name."""
    body: bytes
    status: int
    """Of the answer."""

    @property
    def document(self):
        return json.loads(self.body)


class Subscriber(ThreadingHTTPServer):
    """Within `with`, it records the requests to `url`, and confirms subscriptions."""

    def __init__(self, *, confirms=True, host="127.0.0.1", authority=None):
        """`authority` is the ca.crt of a service that listens with TLS."""
        super().__init__((host, 0), _Handler)
        self.url = f"http://{host}:{self.server_port}/hook"
        self.authority = authority
        self.confirms = confirms
        self.received = []
        self.statuses = []
        """For the next notifications; then 200."""
        self.answering = threading.Event()
        """While it is clear, notifications are recorded and get no answer."""
        self.answering.set()

    def __enter__(self):
        threading.Thread(target=self.serve_forever, args=(0.01,)).start()
        return self

    def __exit__(self, *_):
        self.answering.set()
        self.shutdown()
        self.server_close()

    def requests(self, kind="Notification"):
        return [each for each in self.received if each.headers["x-amz-sns-message-type"] == kind]

    def notifications(self):
        """The JSON envelopes that it accepted."""
        return [each.document for each in self.requests() if each.status == 200]

    def messages(self):
        """Their messages, which must be JSON, as those of alarms and events are."""
        return [json.loads(each["Message"]) for each in self.notifications()]

    def wait(self, count, kind="Notification"):
        """All requests of a kind, once there are that many."""
        until(lambda: len(self.requests(kind)) >= count, f"{count} of {kind}")
        return self.requests(kind)

    def subscribe(self, sns, topic, **attributes):
        """Subscribe through a boto3 client; return the ARN once it is confirmed."""
        arn = sns.subscribe(
            TopicArn=topic,
            Protocol="http",
            Endpoint=self.url,
            Attributes=attributes,
            ReturnSubscriptionArn=True,
        )["SubscriptionArn"]

        def confirmed():
            found = sns.get_subscription_attributes(SubscriptionArn=arn)["Attributes"]
            return found["PendingConfirmation"] == "false"

        until(confirmed, "the confirmation")
        return arn


class _Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        server, kind = self.server, self.headers["x-amz-sns-message-type"]
        body = self.rfile.read(int(self.headers["Content-Length"]))
        status = server.statuses.pop(0) if kind == "Notification" and server.statuses else 200
        if kind == "SubscriptionConfirmation" and server.confirms:
            verify(json.loads(body), server.authority)
            get(json.loads(body)["SubscribeURL"], server.authority)
        headers = {name.lower(): value for name, value in self.headers.items()}
        server.received.append(Received(headers, body, status))
        if kind == "Notification":
            server.answering.wait()
        self.send_response(status)
        self.send_header("Location", server.url)
        self.end_headers()

    def log_message(self, *_):
        """Keep the tests' output clean."""
