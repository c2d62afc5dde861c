#!/usr/bin/sh
# Beside PostgreSQL: commits the order of the query TOKEN,NUMBER.
printf 'Content-Type: text/plain\r\n\r\n'
if [ "${QUERY_STRING%,*}" != "$TOKEN" ]; then
  echo "wrong token"
  exit
fi
psql -h 127.0.0.1 -U postgres -Xq -c "INSERT INTO orders VALUES ($((${QUERY_STRING#*,})))" 2>&1 && echo stored
