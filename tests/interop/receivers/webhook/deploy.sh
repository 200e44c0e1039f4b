#!/bin/sh
# Usage: deploy.sh SITE REF COMMIT
# Slowly pulls `main` into the site's checkout, whatever the commit. It waits while the site has the file `hold`.
set -eu
cd "$SITES/$1"
echo "$2 $3" >>requests
mkdir running || echo "$3" >>overlaps

sleep 1
if [ "$2" = refs/heads/main ]; then
    git -C checkout pull --quiet --rebase
    git -C checkout rev-parse HEAD >>pulled
fi
while [ -e hold ]; do sleep 0.1; done
rm -rf running
