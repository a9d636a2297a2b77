"""Files of static and PHP sites with what visitors may get of them, and `.htaccess` rules with their effect."""

_PRIVATE = """
    .env .git/config sub/.htpasswd .well-known/.hidden .svn/logo.png .ENV.production dump.sql dump.SQL.gz
    db.sql.tar.gz shop.dump site.wpress data.mdb dump.rdb data.json.gz site.db site.db-wal site.db-shm db.sqlite3
    db.sqlite3-wal db.sqlite-journal config.php.bak config.php.1 config.php.txt a.php~ a.PHP a.phtml a.php5
    wp-config.php.old wp-config.txt x.inc index.html.bak index.html~ #index.html# index.html.swp index.bak.html
    app.js.orig a.css.rej a.html.2026-01-09 site.old/index.html server.key server.key.bak cert.p12 store.jks
    putty.ppk id_rsa id_ed25519.txt deploy-key error.log error.log.1 error_log a/php_errorlog debug.log.txt
    logs/today.txt core secrets.yml Secrets.YAML secrets.json credentials.json CREDENTIALS.JSON
    client_secret_12.json passwords.xlsx service-account.json auth.json config.json config/prod.json
    appsettings.Production.json app/etc/local.xml env.txt composer.json composer.lock package.json web.config
    Dockerfile Makefile php.ini terraform.tfstate prod.env deploy.sh app.py settings.rb notes.unheard-of
    assets/secrets.json .well-known/dump.sql .well-known/id_rsa backup.zip site.tar.gz BACKUP.ZIP shop.7z
    old/shop.zip downloads/backup-2026.zip downloads/shop.sql.zip uploads/site.tar.gz uploads/db.zip
    uploads/shop.sql users-export.csv backups/customers.csv wp-content/uploads/some-plugin/a1b2.zip
    wp-content/uploads/2026/01/dump.sql.gz wp-content/updraft/a-db.gz blog.WordPress.2026-01-09.xml
    uploads/old-site-2026.zip uploads/error_log uploads/id_rsa assets/auth.json assets/composer.json
    uploads/site.wpress.zip uploads/cert.pfx.zip uploads/site-old.zip files/htdocs_old.zip uploads/sql.zip
    uploads/all-databases.gz lang/secrets.json backup/lang/users.json gcp-key.json access_token.txt dbconfig.json
    site.old/run.php wp-config.bak.php
"""
_SERVED = """
    index.html about.htm docs/backup/index.html secret.html reset-password.html a.css v1.2/app.js app.4f2a.min.js
    jquery.log.js config.js app.js.map app.js.gz a.mjs a.wasm font.woff2 logo.PNG photo.jpeg icon.svg favicon.ico
    robots.txt ads.txt data.json prices.csv feed.xml feed.rss sitemap.xml sitemap.xml.gz tags/backup/index.xml
    manifest.json site.webmanifest browserconfig.xml assets/config.json locales/en/settings.json blog/catalog.json
    data.4db1.json db12ef.json _next/data/1/backup.json .well-known/security.txt .well-known/acme-challenge/Ab_db-9
    .well-known/assetlinks.json .well-known/apple-app-site-association .well-known/openid-configuration
    .well-known/change-password LICENSE backup-guide.pdf letter.docx film.mp4 film.webm live/1.ts live/all.m3u8
    song.mp3 event.ics grüße.txt downloads/manual.zip downloads/tool-1.2.tar.gz uploads/photos.zip
    uploads/0123456789abcdef0123 wp-content/uploads/2026/01/press-kit.zip wp-content/uploads/2026/01/list.xlsx
    wp-content/uploads/kit.rar
    uploads/17 media/logo downloads/wordpress-theme.zip cache/index-https.html_gzip cache/_index.xml_br
    locales/en/auth.json public-key.txt blog/wp-config-tips.html jquery.phpdate.js _framework/icudt.dat
    settings/index.txt downloads/site-plan.zip
"""
PRIVATE, SERVED = _PRIVATE.split(), _SERVED.split()
# Entries of the option `public`, the files that they publish, and similar files that stay private.
PUBLIC = ["app.zip", "api/*.yaml", "builds", "raw/*", ".flag", "odd (1).dat"]
PUBLISHED = ["app.zip", "api/a.yaml", "api/v1/a.yaml", "builds/a.zip", "raw/a.sql", ".flag", "odd (1).dat"]
NOT_PUBLISHED = ["x/app.zip", "app.zip.bak", "appxzip", "a.yaml", "builds/a.sql", "raw/.env", "raw/a/.git/config"]

FILES = {name: f"content of {name}" for name in (*PRIVATE, *SERVED, *PUBLISHED, *NOT_PUBLISHED)}
FILES["imprint"] = "\n<!DOCTYPE html><title>content of imprint</title>"

WORDPRESS_RULES = """\
# BEGIN WordPress
<IfModule mod_rewrite.c>
RewriteEngine On
RewriteRule .* - [E=HTTP_AUTHORIZATION:%{HTTP:Authorization}]
RewriteBase /
RewriteRule ^index\\.php$ - [L]
RewriteCond %{REQUEST_FILENAME} !-f
RewriteCond %{REQUEST_FILENAME} !-d
RewriteRule . /index.php [L]
</IfModule>
# END WordPress
"""
OFFICE = "203.0.113.7"
_REWRITE = "RewriteEngine On\n"
_FORBID = "\nRewriteRule . - [F]"
# Rules that give all visitors the same asset.
IMPARTIAL_RULES = {
    "empty": "",
    "wordpress": WORDPRESS_RULES,
    "windows": WORDPRESS_RULES.replace("\n", "\r\n"),
    "laravel": _REWRITE + "RewriteCond %{HTTP:Authorization} .\nRewriteRule .* - [E=A:%{HTTP:Authorization}]",
    "https": _REWRITE + "RewriteCond %{HTTPS} off\nRewriteRule ^ https://%{HTTP_HOST}%{REQUEST_URI} [R=301,L]",
    "login": f"<Files wp-login.php>\nRequire ip {OFFICE}\n</Files>",
    "closed-types": '<FilesMatch "\\.tpl$">\nOrder allow,deny\nDeny from all\n</FilesMatch>',
    "headers": "Options -Indexes\nHeader set X-Frame-Options DENY\nphp_value memory_limit 64M",
}
# Rules that give a.js to a visitor in the office who has a cookie, a referer and a password, but not to a stranger.
PARTIAL_RULES = {
    "address": f"Require ip {OFFICE}",
    "continued": f"requ\\\nire ip {OFFICE}",
    "marked": f'Require ip {OFFICE}\nHeader set Cache-Control "public, max-age=600, immutable"',
    "password": "AuthType Basic\nAuthName Staff\nAuthUserFile /etc/passwords\nRequire valid-user",
    "either": f"AuthType Basic\nAuthName Staff\nAuthUserFile /etc/passwords\nRequire ip {OFFICE}\nRequire user bob",
    "order": f"Order deny,allow\nDeny from all\nAllow from {OFFICE}",
    "ban": "Deny from 198.51.100.0/24",
    "files": f"<Files *.js>\nRequire ip {OFFICE}\n</Files>",
    "files-match": f'<IfModule !x.c>\n<FilesMatch "js|\\.php">\nRequire ip {OFFICE}\n</FilesMatch>\n</IfModule>',
    "if": f"<If \"! -R '{OFFICE}'\">\nRequire all denied\n</If>",
    "limit": f"<Limit GET>\nRequire ip {OFFICE}\n</Limit>",
    "variable": "SetEnvIf Cookie in member\nRequire env member",
    "rewrite-address": _REWRITE + f"RewriteCond %{{REMOTE_ADDR}} !={OFFICE}" + _FORBID,
    "rewrite-cookie": _REWRITE + "RewriteCond %{HTTP:Cookie} !in\nRewriteCond %{REQUEST_URI} js$" + _FORBID,
    "rewrite-referer": _REWRITE + "RewriteCond %{HTTP_REFERER} !own" + _FORBID,
    "rewrite-expression": _REWRITE + f"RewriteCond expr \"! -R '{OFFICE}'\"" + _FORBID,
    "rewrite-variable": _REWRITE + "RewriteRule . - [E=C:%{HTTP_COOKIE}]\nRewriteCond %{ENV:C} !in" + _FORBID,
    "rewrite-subrequest": _REWRITE + "RewriteCond /address/a.js !-U" + _FORBID,
    "rewrite-login": _REWRITE + "RewriteCond %{HTTP_COOKIE} !in\nRewriteRule . /login [R]",
    "rewrite-skip": _REWRITE + "RewriteCond %{HTTP_COOKIE} in\nRewriteRule . - [E=A:1,L]" + _FORBID,
    "rewrite-absent": _REWRITE
    + "RewriteCond %{HTTP_COOKIE} !in\n<IfModule none.c>\nRewriteRule . - [E=A:1]\n</IfModule>"
    + _FORBID,
    "translated": _REWRITE + f"RewriteCond %{{HTTPS}} off{_FORBID}\nRequire ip {OFFICE}",
}
