business: B2B shop
software: Shopware 6
database: MySQL 8
traffic: 400 orders a day
data: 30 GB
uploads: 60 GB
staff: administrator
hosting: own
second_place: standby
