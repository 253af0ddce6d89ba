"""An S3 server in a namespace of its own, which the replicator's NetworkPolicy lets it reach.

SeaweedFS is copied into a pod of Boreal's image, so the nodes need no further image.
"""

from __future__ import annotations

import secrets
import shlex
from collections.abc import Iterator
from contextlib import closing, contextmanager

from tests.kubernetes import kind
from tests.support.s3_server import S3Server, takes_objects, weed_options, weed_program
from tests.support.waiting import until

_NAMESPACE = "boreal-test-s3"
_PORT = 8333
ENDPOINT = f"http://s3.{_NAMESPACE}.svc:{_PORT}"


@contextmanager
def object_store() -> Iterator[S3Server]:
    """Pods reach the server at ENDPOINT, and its `client` by a port-forward."""
    keys, there = ("boreal", secrets.token_hex(20)), f"--namespace={_NAMESPACE}"
    options = shlex.join(weed_options(list(range(_PORT, _PORT + 8))))
    script = (
        'echo "$IDENTITIES" > s3.json; until [ -e copied ]; do sleep 1; done; '
        f"exec ./weed -logtostderr server {options} -s3.ip.bind=0.0.0.0"
    )
    container = {
        "name": "s3",
        "image": kind.IMAGE,
        "command": ["sh", "-ec", script],
        "workingDir": "/tmp",
        "env": [{"name": "IDENTITIES", "value": S3Server(_PORT, *keys).identities}],
        "readinessProbe": {"tcpSocket": {"port": _PORT}, "periodSeconds": 1},
    }
    metadata = {"name": "s3", "namespace": _NAMESPACE, "labels": {"app": "s3"}}
    spec = {"containers": [container], "terminationGracePeriodSeconds": 1}
    kind.kubectl("create", "namespace", _NAMESPACE)
    try:
        kind.kubectl("label", "namespace", _NAMESPACE, "boreal.dev/replicator-peers=true")
        until(lambda: kind.names("serviceaccounts", there), "its service account")
        kind.apply_objects({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
        kind.kubectl(there, "expose", "pod/s3", f"--port={_PORT}")
        wait = (there, "wait", "pod/s3", "--timeout=200s")
        kind.kubectl(*wait, "--for=jsonpath={.status.phase}=Running")
        kind.kubectl(there, "cp", str(weed_program()), "s3:/tmp/weed")
        kind.kubectl(there, "exec", "s3", "--", "touch", "copied")
        kind.kubectl(*wait, "--for=condition=Ready")
        with kind.forwarded("pod/s3", _PORT, there) as port:
            server = S3Server(port, *keys)
            with closing(server.client()) as client:
                until(lambda: takes_objects(client), "SeaweedFS")
            yield server
    finally:
        kind.kubectl("delete", "namespace", _NAMESPACE)
