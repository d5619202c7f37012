ARG BASE=debian:13-slim
FROM $BASE

# The user comes first, so that its ID, which owns the data, is the same in every build.
# A new volume takes the owner of /data.
RUN groupadd --gid 999 postgres \
    && useradd --system --uid 999 --gid 999 --home-dir /var/lib/postgresql postgres \
    && install -d -o postgres -g postgres -m 700 /data \
    && apt-get update \
    && DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends \
        etcd-client etcd-server haproxy patroni postgresql-17 python3-etcd wget \
    && rm -rf /var/lib/apt/lists/* /var/lib/postgresql/17

COPY --chown=postgres haproxy.cfg patroni.yml /etc/
COPY --chown=postgres start-patroni.sh start_etcd.py /usr/local/bin/
ENV PATH=/usr/lib/postgresql/17/bin:/usr/sbin:/usr/bin LANG=C.UTF-8 PATRONICTL_CONFIG_FILE=/etc/patroni.yml
USER postgres
