# syntax=docker/dockerfile:1
# Docker's syntax where podman differs. Each RUN line fails unless its instruction meant what it means to Docker.
ARG BASE=busybox-stand-in
ARG VERSION=0
FROM ${BASE}:${VERSION} AS Dependencies
ARG GREETING=none
WORKDIR /app
RUN --mount=source=lock.txt,target=/lock.txt \
    # A comment inside an instruction.
    --mount=type=cache,target=/cache,sharing=private \
    cp /lock.txt installed && cat /proc/sys/kernel/random/uuid > installation
RUN <<SCRIPT
from=heredoc
echo "$GREETING $from" > greeting
SCRIPT

FROM dependencies AS production
SHELL ["/bin/bash", "-o", "pipefail", "-c"]
COPY --link --chown=app:app . .
COPY --chmod=+x start /usr/bin/
COPY --from=DEPENDENCIES /app/greeting /copied
COPY <<-"TEXT" /literal
	$HOME stays
	TEXT
USER app
RUN --mount=type=secret,id=api_token,env=TOKEN [[ $TOKEN = 'not so secret' ]] \
    && ! false | true \
    && [[ -x /usr/bin/start && -e src/deep/kept.txt && ! -e src/deep/left.out && ! -e log/old.out ]] \
    && [[ $(< /literal) = '$HOME stays' && $(stat -c %U:%Y start) = app:1????????? ]]
VOLUME /data
HEALTHCHECK --start-interval=1s CMD false
CMD ["start"]

FROM no-such-image AS development
