"""Runs notes.js against a throwaway cluster."""

import os
import subprocess
from pathlib import Path

import psycopg

from boreal.testing import Cluster

os.chdir(Path(__file__).parent)
subprocess.run(["npm", "install", "--ignore-scripts", "--no-audit", "--no-fund"], check=True)
with Cluster() as cluster:
    with psycopg.connect(cluster.dsn) as connection:
        connection.execute("create table notes (id serial primary key, text text not null)")
    variables = {
        "PATH": os.environ["PATH"],
        "AWS_EC2_METADATA_DISABLED": "true",
        "CLUSTER_ARN": cluster.aws.cluster_arn,
        "SECRET_ARN": cluster.aws.secret_arn,
    }
    subprocess.run(["node", "notes.js"], env=variables | cluster.aws.environment, check=True)
