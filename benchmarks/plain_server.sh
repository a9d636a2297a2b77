#!/bin/bash
# What `price.py` compares a cluster with: both sites on one server, set up as a careful administrator would. nginx talks
# to PHP-FPM, and the applications to their databases, through local sockets. /srv/blog is there already, and /srv/shop
# if the shop is wanted.
set -euo pipefail

openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=plain -keyout /srv/key -out /srv/crt
mkdir -p /run/plain /srv/blog/wp-content/uploads
chmod 777 /run/plain
chown -R www-data /srv/blog
# WordPress as its makers ship it needs neither TLS to its database, nor patience with it.
rm /srv/blog/wp-content/db.php
sed -i -e /MYSQL_CLIENT_FLAGS/d -e "/'DB_HOST', /c define('DB_HOST', 'localhost');" /srv/blog/wp-config.php

systemctl start mariadb
mariadb -e "CREATE DATABASE blog; GRANT ALL ON blog.* TO blog@localhost IDENTIFIED BY 'blog'"
if [ -d /srv/shop ]; then
    chown -R www-data /srv/shop
    pg_createcluster --start 17 plain
    runuser -u postgres -- psql -c 'CREATE USER "www-data"' -c 'CREATE DATABASE shop OWNER "www-data"'
    start() { systemd-run --quiet --unit="$1" --uid=www-data --working-directory=/srv/shop "${@:2}"; }
    start cache valkey-server --port 0 --unixsocket /run/plain/cache --appendonly yes --dir /run/plain
    start shop env DATABASE_URL=postgresql:///shop CACHE_URL=unix:///run/plain/cache python3 -m shop
fi

export DB_NAME=blog DB_USER=blog DB_PASSWORD=blog SITE_URL=https://blog.example.org SITE_SECRET=plain
export ADMIN_EMAIL=me@example.org ADMIN_PASSWORD=plain
runuser -u www-data -- php /srv/blog/install.php
cat >/srv/php-fpm.conf <<END
[global]
error_log = /run/plain/php.log
[blog]
user = www-data
listen = /run/plain/php
listen.mode = 0666
pm = ondemand
pm.max_children = 8
clear_env = no
END
systemd-run --quiet --unit=blog -E DB_NAME -E DB_USER -E DB_PASSWORD -E SITE_URL -E SITE_SECRET \
    /usr/sbin/php-fpm8.4 --nodaemonize --fpm-config /srv/php-fpm.conf

cat >/etc/nginx/nginx.conf <<'END'
user www-data;
pid /run/nginx.pid;
events {}
http {
    access_log /var/log/nginx/access.log;
    ssl_certificate /srv/crt;
    ssl_certificate_key /srv/key;
    keepalive_requests 100000;
    server {
        listen 443 ssl;
        server_name blog.example.org;
        root /srv/blog;
        index index.php;
        location ~ \.php$ {
            include fastcgi.conf;
            fastcgi_pass unix:/run/plain/php;
        }
    }
    server {
        listen 443 ssl;
        server_name shop.example.org;
        location / {
            proxy_pass http://127.0.0.1:8000;
        }
    }
}
END
systemctl start nginx
