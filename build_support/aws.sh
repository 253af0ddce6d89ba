#!/bin/sh
# This is .venv/bin/aws while `make up` installs the AWS CLI, whose own script then replaces it.
venv=$(dirname "$0")/..
if ! flock --shared --nonblock "$venv/.installing-extras" true; then
  echo "waiting for make to finish installing the AWS CLI ..." >&2
  flock --shared "$venv/.installing-extras" true
fi
if [ ! -e "$venv/.installed-extras" ]; then
  echo "error: the AWS CLI was not installed; \`make install\` tries again" >&2
  exit 1
fi
exec "$venv/bin/python" -m awscli "$@"
