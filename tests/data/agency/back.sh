#!/bin/sh
# The way back: sets the old site of the present folder up again, loads the export in out/ as a hoster's customer
# may, and runs the PHP code $1 there.
set -eu
mariadb-install-db --no-defaults --user=root --datadir="$PWD/data" --skip-test-db > /dev/null
mariadbd --no-defaults --user=root --datadir="$PWD/data" --socket="$PWD/sock" --skip-networking >&2 &
trap 'kill $!; wait' EXIT
timeout 120 sh -c 'until mariadb --no-defaults --socket=sock -u root -e "CREATE DATABASE bakery_wp"; do sleep 0.3; done' 2> /dev/null
password="the old; (hoster's) password"
mariadb --no-defaults --socket=sock -u root -e "GRANT ALL ON bakery_wp.* TO bakery@localhost IDENTIFIED BY \"$password\""
for dump in old.sql.gz out/database.sql.gz; do
    zcat "$dump" | mariadb --no-defaults --socket=sock -u bakery --password="$password" bakery_wp
done
tar --extract --file out/files.tar.gz --directory old
php -d mysqli.default_socket="$PWD/sock" -r "chdir('old'); define('DISABLE_WP_CRON', true); $1"
