databases: [{name: shop}, {name: payroll}]
