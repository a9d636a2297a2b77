software: PHP 5.6 (written for us in 2014)
database: MySQL
staff: our IT guy
hosting: own
existing: 2 servers in the basement
business: wholesale
traffic: 150 orders a working day
data: 8 GB
uploads: 60 GB of drawings
outage: 15 minutes during office hours
second_place: standby
