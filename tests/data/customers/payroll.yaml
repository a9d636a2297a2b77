business: payroll SaaS
software: Django
database: PostgreSQL 15
traffic: 20 requests a second
peak: 4x
data: 80 GB
uploads: none
outage: 20 seconds
downtime: 99,99 %
loss: never
staff: a team on call
hosting: OVH
second_place: standby
budget: 12k a year
