#!/usr/bin/env bash
# Runs SeaweedFS as an S3 server for tests, with its data in DIR. It creates a bucket at the first write to it.
#   s3_server.sh DIR ADDRESS PORT PORT...   eight free ports; S3 is served on the first, and the others are internal
# DIR/first.env and DIR/second.env get the credentials of two accounts.
set -euo pipefail

WEED=${BARQUE_CLIENTS:-$HOME/.cache/barque/clients}/seaweedfs-4.18/bin/weed
dir=$1 address=$2
shift 2
mkdir -p "$dir/data"
cd "$dir"

account() { # NAME
  printf 'AWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=%s-s3-secret\n' "$1" "$1" >"$1.env"
  printf '{"name": "%s", "actions": ["Admin"], "credentials": [{"accessKey": "%s", "secretKey": "%s-s3-secret"}]}' "$1" "$1" "$1"
}
printf '{"identities": [%s, %s]}\n' "$(account first)" "$(account second)" >accounts.json

exec "$WEED" -logtostderr server -dir=data -ip=127.0.0.1 -ip.bind=127.0.0.1 -master.telemetry=false -master.peers=none \
  -master.port="$3" -master.port.grpc="$4" -master.volumeSizeLimitMB=4096 \
  -volume.port="$5" -volume.port.grpc="$6" -volume.max=100 -volume.minFreeSpace=100MiB \
  -filer.port="$7" -filer.port.grpc="$8" -filer.localSocket=filer.sock \
  -s3 -s3.ip.bind="$address" -s3.port="$1" -s3.port.grpc="$2" -s3.port.iceberg=0 -s3.localSocket=s3.sock -s3.config=accounts.json
