# An application's VPC, cluster and proxy, from terraform-aws-modules. The VPC is in the emulator.
terraform {
  required_providers {
    aws = { source = "hashicorp/aws" }
  }
}

provider "aws" {}

data "aws_availability_zones" "available" {}

module "vpc" {
  source = "git::https://github.com/terraform-aws-modules/terraform-aws-vpc?ref=v6.6.0"

  name             = "app"
  cidr             = "10.0.0.0/16"
  azs              = slice(data.aws_availability_zones.available.names, 0, 2)
  private_subnets  = ["10.0.1.0/24", "10.0.2.0/24"]
  database_subnets = ["10.0.3.0/24", "10.0.4.0/24"]

  # moto does not store what the module sets on these.
  manage_default_network_acl    = false
  manage_default_security_group = false
}

resource "aws_iam_role" "import" {
  name = "import"
  assume_role_policy = jsonencode({
    Version   = "2012-10-17"
    Statement = [{ Effect = "Allow", Action = "sts:AssumeRole", Principal = { Service = "rds.amazonaws.com" } }]
  })
}

module "aurora" {
  source = "git::https://github.com/terraform-aws-modules/terraform-aws-rds-aurora?ref=v10.2.0"

  name                   = "app"
  engine                 = "aurora-postgresql"
  engine_version         = "17.5"
  master_username        = "root"
  cluster_instance_class = "db.r6g.large"
  instances              = { one = {}, two = {} }
  vpc_id                 = module.vpc.vpc_id
  db_subnet_group_name   = module.vpc.database_subnet_group_name
  role_associations      = { s3Import = { role_arn = aws_iam_role.import.arn } }
  skip_final_snapshot    = true
}

module "proxy" {
  source = "git::https://github.com/terraform-aws-modules/terraform-aws-rds-proxy?ref=v4.4.0"

  name                   = "app"
  engine_family          = "POSTGRESQL"
  vpc_subnet_ids         = module.vpc.private_subnets
  vpc_security_group_ids = [module.aurora.security_group_id]
  auth                   = { root = { secret_arn = module.aurora.cluster_master_user_secret[0].secret_arn } }
  target_db_cluster      = true
  db_cluster_identifier  = module.aurora.cluster_id
  tags                   = { team = "shop" }

  endpoints = {
    readers = { vpc_subnet_ids = module.vpc.private_subnets, target_role = "READ_ONLY" }
  }
}
