#!/bin/sh
# POST stores the number in the body, and GET lists the numbers.
query='SELECT number FROM records'
if [ "$REQUEST_METHOD" = POST ]; then
    query="INSERT INTO records VALUES ($(head -c "$CONTENT_LENGTH" | tr -cd 0-9)); SELECT 'stored'"
fi
printf 'Content-Type: text/plain\r\n\r\n'
exec sqlite3 -bail -cmd '.timeout 5000' /data/notes.db "CREATE TABLE IF NOT EXISTS records (number); $query"
