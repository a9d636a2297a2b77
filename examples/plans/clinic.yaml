# The records of a clinic: nothing may get lost, and nobody may wait for long.
business: records
software: Java
database: PostgreSQL
traffic: 300 users a day
data: 100 GB
uploads: 200 GB of scans
outage: 10 seconds
loss: never
staff: an administrator
hosting: own servers
logs: 10 years
