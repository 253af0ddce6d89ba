"""Goal: `rotate` and `expire` leave nothing behind, and a failure gets the right cause.

Method: the pure parts, and a process that is killed while it expires tokens.
"""

import subprocess
import sys

import pytest

from boreal.errors import BadUsage, InvalidToken
from boreal.recovery.evidence import Observation
from boreal.system.credential_faults import CredentialEvent as Event
from boreal.system.credential_faults import CredentialFaults
from lab import builtin_experiments
from lab.checkers.causes import PASSWORD_IS_KEPT, TOKEN_IS_KEPT, likely_cause
from lab.deployments import container_needs

_EXPIRING = """
import pathlib, sys
from boreal.system.credential_faults import CredentialFaults
with CredentialFaults(pathlib.Path(sys.argv[1])).expiring_tokens():
    print(flush=True)
    input()
"""


def test_tokens_are_valid_again_once_the_faults_author_is_killed(tmp_path):
    faults, token = CredentialFaults(tmp_path), "db:5432/?X-Amz-Date=20200101T000000Z"
    command = (sys.executable, "-c", _EXPIRING, tmp_path)
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as author:
        author.stdout.readline()
        with pytest.raises(InvalidToken):
            faults.admit_token(token)
        author.kill()
    faults.admit_token(token)


def test_events_before_the_applications_start_do_not_count(tmp_path):
    faults = CredentialFaults(tmp_path)
    faults.record(Event.SECRET_READ)
    (at,) = faults.events(0).values()
    assert (list(faults.events(at)), faults.events(at + 0.001)) == ([Event.SECRET_READ], {})


@pytest.mark.parametrize(
    ("in_order", "error", "cause"),
    [
        ((Event.SECRET_READ, Event.SECRET_ROTATED), "", PASSWORD_IS_KEPT),
        ((Event.SECRET_ROTATED, Event.SECRET_READ), "", None),
        ((Event.SECRET_ROTATED, Event.SECRET_READ), "Access denied for user", PASSWORD_IS_KEPT),
        ((Event.TOKEN_ACCEPTED, Event.TOKEN_EXPIRED), "", TOKEN_IS_KEPT),
        ((Event.TOKEN_EXPIRED, Event.TOKEN_ACCEPTED), "", None),
        ((Event.TOKEN_EXPIRED, Event.TOKEN_ACCEPTED), "PAM authentication failed", TOKEN_IS_KEPT),
        ((Event.SECRET_READ, Event.TOKEN_ACCEPTED), "password authentication failed", None),
    ],
)
def test_credentials_are_the_cause_only_if_they_were_not_renewed(in_order, error, cause):
    events = {event: at for at, event in enumerate(in_order, 1)}
    assert likely_cause([error], Observation(settled_s=0, credential_events=events), 0) == cause


@pytest.mark.parametrize("name", ["rehearse-rotation", "rehearse-expired-token"])
def test_containers_are_refused_with_the_reason(name):
    with pytest.raises(BadUsage, match="local cluster's directory"):
        container_needs.check(builtin_experiments.read(name))
