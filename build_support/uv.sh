#!/bin/sh
# uv.sh BIN ARGUMENT...: runs the uv of the virtual environment of BIN, with pip's index and the
# system's certificates. uv is several times as fast as pip.
bin=$1
shift
index=${PIP_INDEX_URL:-$("$bin/pip" config get global.index-url 2>/dev/null)}
[ -z "$index" ] || export UV_DEFAULT_INDEX="${UV_DEFAULT_INDEX:-$index}"
exec "$bin/uv" --quiet --system-certs "$@"
