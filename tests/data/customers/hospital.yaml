business: clinic
software: Java
database: Oracle
traffic: 6000 users a day
data: 600 GB
uploads: none
outage: 1 minute
downtime: 1 minute a year
loss: zero, no record may ever be lost
staff: our IT department
hosting: two data centres
second_place: two data centres
logs: 10y
