"""Policy documents."""

from __future__ import annotations

import json


def allow(action, resource="*"):
    return {"Effect": "Allow", "Action": action, "Resource": resource}


def deny(action, resource="*"):
    return {"Effect": "Deny", "Action": action, "Resource": resource}


def trust(principal, effect="Allow"):
    return {"Effect": effect, "Action": "sts:AssumeRole", "Principal": {"AWS": principal}}


def document(*statements):
    return json.dumps({"Version": "2012-10-17", "Statement": statements})
