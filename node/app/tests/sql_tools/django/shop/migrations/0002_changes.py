from django.contrib.postgres.fields import ArrayField
from django.db import migrations, models


def add_rows(apps, _editor):
    author = apps.get_model("auth", "User").objects.create(username="early")
    for number in range(6):
        apps.get_model("shop", "Article").objects.create(name=f"early {number}", author=author)


class Migration(migrations.Migration):
    dependencies = [("shop", "0001_tables")]
    operations = [
        migrations.RunPython(add_rows, migrations.RunPython.noop),
        migrations.RenameField("Article", "name", "title"),
        migrations.AlterField("Article", "id", models.BigAutoField(primary_key=True)),
        migrations.AlterField("Article", "title", models.CharField(max_length=80, db_index=True)),
        migrations.AlterField("Article", "price", models.DecimalField(max_digits=8, decimal_places=2, default=1)),
        migrations.AddField("Article", "country", models.ForeignKey("shop.Country", models.PROTECT, null=True)),
        migrations.AddField("Article", "tags", ArrayField(models.TextField(), default=list)),
        migrations.AddField("Article", "details", models.JSONField(default=dict)),
    ]
