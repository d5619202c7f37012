FROM quorate-test/web:1
ENV VERSION=notes-1
USER nobody
