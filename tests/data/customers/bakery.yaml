software: WooCommerce
staff: nobody
budget: 150 € a month
