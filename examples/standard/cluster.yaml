# Nine servers in three racks: every layer on hosts of its own, any server and any rack may be lost.
name: standard
hosts:
  edge1: {address: 10.77.9.11, zone: rack1}
  edge2: {address: 10.77.9.12, zone: rack2}
  app1: {address: 10.77.9.21, zone: rack1}
  app2: {address: 10.77.9.22, zone: rack2}
  app3: {address: 10.77.9.23, zone: rack3}
  db1: {address: 10.77.9.31, zone: rack1}
  db2: {address: 10.77.9.32, zone: rack2}
  db3: {address: 10.77.9.33, zone: rack3}
  mem1: {address: 10.77.9.41, zone: rack3}
layers:
  edge: {hosts: [edge1, edge2], vip: 10.77.9.100}
  app: {hosts: [app1, app2, app3], source: ../shop, command: python3 -m shop,
        packages: [uvicorn, python3-starlette, python3-psycopg, python3-psycopg-c, python3-redis, python3-jinja2]}
  # db1 to db3 also run the dcs.
  database: {hosts: [db1, db2, db3]}
  # The cache's data is on mem1 and two database hosts, so its sentinels are in three racks too.
  cache: {hosts: [mem1, db1, db2]}
  # In two racks, on db2 and db3: root on a host that keeps backups can take over the database.
  backup: {}
promises: {rto: 30s}
