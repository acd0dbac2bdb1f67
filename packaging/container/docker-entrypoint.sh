#!/bin/sh
# Runs the commands that services give RabbitMQ's and Mosquitto's images. Anything else is an
# argument of isthmus.
case "${1-}" in
  -*) ;;
  sh | bash | */* | *.sh | rabbitmq* | mosquitto*) exec "$@" ;;
esac
exec /usr/bin/isthmus "$@"
