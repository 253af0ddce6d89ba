"""Changes the secret of `main` without locking out the stack's other clients."""

import json
from contextlib import contextmanager

from tests.deploy.compose.stack import described


@contextmanager
def another_current_password(cluster):
    """Every cluster has an earlier password of the secret, as a clone has after a rotation."""
    account = cluster.account()
    arn = described(account.client("rds"), "main")["MasterUserSecret"]["SecretArn"]
    secrets = account.client("secretsmanager")
    former = secrets.get_secret_value(SecretId=arn)["SecretString"]
    another = json.dumps({"username": "boreal", "password": "not@this/one"})
    secrets.put_secret_value(SecretId=arn, SecretString=another)
    try:
        yield
    finally:
        secrets.put_secret_value(SecretId=arn, SecretString=former)
