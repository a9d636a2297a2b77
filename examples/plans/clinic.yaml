# The records of a clinic, which must go on working after a fire.
name: clinic
software: Symfony
database: PostgreSQL
staff: an administrator
hosting: own
business: records
traffic: 300 users a day
data: 100 GB
uploads: 200 GB
outage: 1 minute
loss: none
second_place: standby
logs: 10 years
