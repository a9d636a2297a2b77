# The smallest highly available cluster: three servers, any one may die.
name: shop
hosts:
  a: {address: 10.77.0.11, zone: rack1}
  b: {address: 10.77.0.12, zone: rack2}
  c: {address: 10.77.0.13, zone: rack3}
layers:
  edge: {vip: 10.77.0.100}
  app: {source: examples/shop, command: python3 -m shop,
        packages: [uvicorn, python3-starlette, python3-psycopg, python3-psycopg-c, python3-redis, python3-jinja2]}
  database: {}
  cache: {}
promises: {rto: 30s}
