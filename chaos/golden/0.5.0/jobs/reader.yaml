# Runs on the recorded node. Its output shows that the secret and the config arrived.
apiVersion: quorate/v1
name: reader
runtime: process
command: [/bin/sh, -c, 'echo "password=$PASSWORD motd=$(cat $QUORATE_CONFIGS_DIR/motd) pid=$$"; exec sleep 1000']
env: {PASSWORD: {secret: password}}
configs: [motd]
restart: {delay: 100ms}
