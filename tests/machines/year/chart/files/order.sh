#!/bin/sh
# In `api`: passes the order on, and acknowledges it only after the database has.
answer=$(wget -T "$DATABASE_TIMEOUT_SECONDS" -qO- "http://db:8080/cgi-bin/store?$TOKEN,$QUERY_STRING" 2>&1)
[ "$answer" = stored ] || printf 'Status: 503 Service Unavailable\r\n'
printf 'Content-Type: text/plain\r\n\r\n%s\n' "$answer"
