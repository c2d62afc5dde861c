#!/bin/sh
# The server of `web` and `api`. The image sets RELEASE, and the image of a bad release sets FAULT.
SECONDS_UNTIL_FAULT=20

mkdir -p /tmp/www/cgi-bin
cp /scripts/order.sh /tmp/www/cgi-bin/order
echo "release $RELEASE $FAULT" >/tmp/www/index.html
[ "$FAULT" = never-ready ] || touch /tmp/www/ready

httpd -f -p 8080 -h /tmp/www &
server=$!

finish_open_requests() {
  kill "$server"
  while pidof httpd >/dev/null; do usleep 20000; done
  exit 0
}
trap finish_open_requests TERM

if [ "$FAULT" = crash ]; then
  sleep "$SECONDS_UNTIL_FAULT" &
  wait $!
  echo "fatal: the connection pool is exhausted"
  exit 7
fi
wait
