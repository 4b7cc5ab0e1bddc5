#!/usr/bin/env bash
# The command line, which is built on the Rust client. Usage: cli.sh produce|consume SERVERS NAME
case $1 in
produce) exec "$OTTLA" --server "$2" produce "$3" ;;
consume) exec "$OTTLA" --server "$2" consume "$3" --group "$3" --output '%v\n' -- cat ;;
esac
