production:
  adapter: mysql2
  host: "@@DB_HOST@@"
  port: @@DB_PORT@@
  database: "@@DB_NAME@@"
  username: "@@DB_USER@@"
  password: "@@DB_PASSWORD@@"
  encoding: utf8mb4
  variables:
    transaction_isolation: READ-COMMITTED
