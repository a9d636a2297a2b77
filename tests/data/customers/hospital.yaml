software: .NET Core
database: Oracle
staff: our IT department
hosting: own
business: clinic
traffic: 6000 users a day
data: 600 GB
downtime: 1 minute a year
loss: never
second_place: standby
logs: 10y
