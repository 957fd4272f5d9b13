from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("auth", "0012_alter_user_first_name_max_length")]
    operations = [
        migrations.CreateModel(
            "Country",
            [("id", models.BigAutoField(primary_key=True)), ("name", models.CharField(max_length=40, unique=True))],
        ),
        migrations.CreateModel(
            "Article",
            [
                ("id", models.AutoField(primary_key=True)),
                ("name", models.CharField(max_length=20)),
                ("author", models.ForeignKey("auth.User", models.CASCADE, db_constraint=False)),
                ("price", models.DecimalField(max_digits=8, decimal_places=2, null=True)),
            ],
        ),
        migrations.CreateModel(
            "Sale",
            [
                ("pk", models.CompositePrimaryKey("tenant", "number", primary_key=True)),
                ("tenant", models.IntegerField()),
                ("number", models.IntegerField()),
                ("article", models.ForeignKey("shop.Article", models.CASCADE, db_constraint=False)),
                ("quantity", models.IntegerField()),
            ],
        ),
    ]
