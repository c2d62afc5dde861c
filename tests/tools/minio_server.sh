#!/usr/bin/env bash
# Runs MinIO on loopback as an S3 server for tests, with its data in DIR. It has no bucket at first.
#   minio_server.sh DIR PORT
# DIR/first.env gets its credentials. Its region is `test-region`, and it refuses signatures for any other.
set -euo pipefail

MINIO=${BARQUE_CLIENTS:-$HOME/.cache/barque/clients}/minio-server-2025.01.20.14.49.07/bin/minio
mkdir -p "$1/data"
cd "$1"

export MINIO_ROOT_USER=first MINIO_ROOT_PASSWORD=first-s3-secret MINIO_SITE_REGION=test-region
printf 'AWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=%s\nAWS_REGION=%s\n' \
  "$MINIO_ROOT_USER" "$MINIO_ROOT_PASSWORD" "$MINIO_SITE_REGION" >first.env

# It must not ask its maker for updates, or report to it.
export MINIO_UPDATE=off MINIO_CALLHOME_ENABLE=off MINIO_BROWSER=off
exec "$MINIO" server --quiet --certs-dir certs --address "127.0.0.1:$2" data
