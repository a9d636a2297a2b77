#!/bin/sh
# Makes the old site in the present folder, on a Debian machine with PHP and MariaDB: old/ and old.sql.gz.
# It installs nothing, and its database listens on a socket only. $1: the password of `admin`.
set -eu
mkdir packages root
apt-get update -qq
(cd packages && apt-get download -qq wordpress wordpress-theme-twentytwentyfive libjs-cropper libjs-lodash \
    libjs-underscore php-getid3)
for each in packages/*.deb; do
    dpkg-deb --extract "$each" root
done
# Debian's links lead into other packages, and some nowhere. Its own settings are no part of a hoster's site.
find root/usr/share/wordpress -type l -lname '/*' | while read -r link; do
    [ ! -e "root$(readlink "$link")" ] || ln -sfT "$PWD/root$(readlink "$link")" "$link"
done
find -L root/usr/share/wordpress -type l -delete
rm -f root/usr/share/wordpress/.htaccess
cp --recursive --dereference root/usr/share/wordpress old
cp --recursive site/. old
mv old/htaccess old/.htaccess
echo 'deny from all' > old/wp-content/uploads/woocommerce_uploads/.htaccess
mkdir old/wp-content/cache
echo old > old/wp-content/cache/page.html
sync

mariadb-install-db --no-defaults --user=root --datadir="$PWD/data" --skip-test-db > /dev/null
mariadbd --no-defaults --user=root --datadir="$PWD/data" --socket="$PWD/sock" --skip-networking --skip-grant-tables &
trap 'kill $!; wait' EXIT
timeout 120 sh -c 'until mariadb --no-defaults --socket=sock -e "CREATE DATABASE bakery_wp"; do sleep 0.3; done' 2> /dev/null
php -d mysqli.default_socket="$PWD/sock" fill.php "$1"
mariadb-dump --no-defaults --socket=sock bakery_wp > old.sql
gzip old.sql
