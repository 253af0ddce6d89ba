# Nothing here is special to Boreal: the variables of `boreal aws-env` point the provider at it.

terraform {
  required_providers {
    aws = { source = "registry.terraform.io/hashicorp/aws", version = "~> 6.0" }
  }
}

provider "aws" {
  skip_metadata_api_check = true
  # Boreal's account, so that a shell without those variables creates nothing at AWS.
  allowed_account_ids = ["111122223333"]
}

resource "aws_rds_cluster_parameter_group" "orders" {
  name   = "orders"
  family = "aurora-postgresql17"

  parameter {
    name  = "rds.force_ssl"
    value = "1"
  }
  parameter {
    name  = "rds.log_retention_period"
    value = "1440"
  }
}

resource "aws_rds_cluster" "orders" {
  cluster_identifier              = "orders"
  engine                          = "aurora-postgresql"
  engine_version                  = "17.5"
  database_name                   = "orders"
  master_username                 = "postgres"
  manage_master_user_password     = true
  db_cluster_parameter_group_name = aws_rds_cluster_parameter_group.orders.name
  skip_final_snapshot             = true
}

resource "aws_rds_cluster_instance" "orders" {
  count              = 2
  identifier         = "orders-${count.index}"
  cluster_identifier = aws_rds_cluster.orders.id
  engine             = aws_rds_cluster.orders.engine
  instance_class     = "db.r6g.large"
}

resource "aws_rds_cluster" "staging" {
  cluster_identifier  = "orders-staging"
  engine              = "aurora-postgresql"
  skip_final_snapshot = true
  depends_on          = [aws_rds_cluster_instance.orders]

  restore_to_point_in_time {
    source_cluster_identifier  = aws_rds_cluster.orders.id
    restore_type               = "copy-on-write"
    use_latest_restorable_time = true
  }
}

output "readers" {
  value = "${aws_rds_cluster.orders.reader_endpoint}:${aws_rds_cluster.orders.port}"
}
