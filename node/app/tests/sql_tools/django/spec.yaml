databases: [{name: django}]
sharding:
  - {table: shop_article, column: id, hash: {}}
  - {table: shop_sale, column: tenant, hash: {}}
referenceTables: [shop_country]
