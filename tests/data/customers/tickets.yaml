software: Django
hosting: DigitalOcean
budget: 600 USD
business: tickets
extras: Celery, mail
traffic: 50-100 orders a day
peak: 8000 orders in 10 minutes
second_place: standby
