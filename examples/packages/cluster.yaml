# Two applications as Debian ships them: Redmine on MariaDB, and PostfixAdmin on PostgreSQL.
name: office
hosts: {a: 10.77.0.11, b: 10.77.0.12, c: 10.77.0.13}
layers:
  edge: {vip: 10.77.0.100}
  redmine:
    kind: app
    domains: [redmine.example.org]
    package: redmine
    packages: [redmine-mysql]
    command: sh -c 'exec puma --dir /usr/share/redmine --bind tcp://$HOST:$PORT'
    # A file that is there once it has started. Rails would log each check of /up.
    health: /assets/.manifest.json
    environment: {RAILS_ENV: production, RAILS_LOG_TO_STDOUT: 1, REDMINE_LANG: en, SCHEMA: /dev/null}
    secrets: [ADMIN_PASSWORD, SECRET_KEY]
    settings:
      /etc/redmine/default/configuration.yml: redmine/configuration.yml
      /etc/redmine/default/database.yml: redmine/database.yml
      /etc/redmine/default/first_password.rb: redmine/first_password.rb
      /etc/redmine/default/secret_key.txt: redmine/secret_key.txt
    before_release: >-
      cd /usr/share/redmine; rake db:migrate; rake redmine:load_default_data;
      ruby -r./config/environment /etc/redmine/default/first_password.rb
    writable: [/var/cache/redmine, /var/lib/redmine]
    files: [attachments]
    database: mariadb
    database_tls: false
    cache: none
  mailboxes:
    kind: app
    domains: [mailboxes.example.org]
    package: postfixadmin
    php: /usr/share/postfixadmin/public
    secrets: [ADMIN_PASSWORD]
    settings:
      /etc/postfixadmin/config.local.php: postfixadmin/config.local.php
      /etc/postfixadmin/dbconfig.inc.php: postfixadmin/dbconfig.inc.php
      /etc/postfixadmin/first_admin.php: postfixadmin/first_admin.php
    before_release: >-
      cd /usr/share/postfixadmin/public; php -d session.save_path=/tmp upgrade.php;
      php /etc/postfixadmin/first_admin.php
    writable: [/var/cache/postfixadmin/templates_c]
    database: database
    database_tls: false
  # Redmine has tables without a primary key.
  mariadb: {kind: database, engine: galera, parameters: {innodb_force_primary_key: false}}
  database: {}
  # For the logins of PostfixAdmin. Redmine keeps them in cookies.
  cache: {}
  files: {}
  backup: {}
